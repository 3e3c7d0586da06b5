//! Flag parsing and output formatting that are compatible with the Docker CLI.
//!
//! - [`flags`]: repeatable service flags, and those of the update and rollback policies.
//! - [`parse`]: the values of flags, from `512m` to `type=bind,source=/a,target=/b`.
//! - [`spec`]: from flags to the spec of a service.
//! - [`out`]: tables, JSON lines, Go templates, times and sizes.
//! - [`show`]: objects of the API as JSON with Docker's field names.
//!
//! Nothing here prints, and only [`out::human::now`] reads the clock.

pub mod flags;
pub mod out;
pub mod parse;
pub mod show;
pub mod spec;
