//! The input of a run: cluster parameters and a schedule of steps, generated from a seed or written
//! by hand, and the edits that operators make.

pub mod edits;
pub mod params;
pub mod rng;
pub mod scenario;
pub mod schedule;
pub mod spec_text;
mod upkeep;

pub use params::Params;
pub use rng::Rng;
pub use scenario::Scenario;
pub use schedule::{Act, Step};
