//! The input of a run: cluster parameters and a schedule of steps, generated from a seed or written
//! by hand, and the edits that operators make.

pub(crate) mod edits;
mod maintenance;
mod member_sets;
pub(crate) mod params;
mod pauses;
pub(crate) mod rng;
pub(crate) mod scenario;
pub(crate) mod schedule;
pub(crate) mod spec_text;
mod survival_mix;
mod volume_mix;
