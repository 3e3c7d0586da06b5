//! How Docker's command line reads and writes values, for programs that want to feel like it.
//!
//! - [`flags`]: flags of services that are made from tables.
//! - [`parse`]: the values of flags, from `512m` to `type=bind,source=/a,target=/b`.
//! - [`spec`]: from flags to the spec of a service.
//! - [`out`]: tables, JSON lines, Go templates, times and sizes.
//! - [`show`]: objects of the API as JSON with Docker's field names.
//!
//! Pure functions: nothing here reads a clock except [`out::human::now`], and nothing prints.

pub mod flags;
pub mod out;
pub mod parse;
pub mod show;
pub mod spec;
