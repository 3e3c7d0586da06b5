//! What `swarmctl` and the Engine API share of Docker's conventions. Pure functions.
//!
//! - [`show`]: messages of the control API as JSON with Docker's field names, over [`object`].
//! - [`read`]: the way back, for specs.
//! - [`names`]: which object a name or the beginning of an id means.
//! - [`lines`]: the output of tasks as lines.

mod container_spec;
pub mod lines;
pub mod names;
pub mod object;
pub mod order;
pub mod read;
pub mod show;
pub mod time;
