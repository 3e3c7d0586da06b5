//! The engine's volumes: checks and seeding before a task starts, and the [`executor::Volumes`]
//! operations.

pub(crate) mod adopt;
pub(crate) mod baseline;
pub(crate) mod check;
pub(crate) mod copies;
pub(crate) mod dropped;
pub(crate) mod empty;
pub(crate) mod file;
pub(crate) mod gate;
pub(crate) mod host_path;
pub(crate) mod image;
pub(crate) mod joining;
pub(crate) mod operations;
pub(crate) mod refresh;
pub(crate) mod seed;
pub(crate) mod unnamed;
mod unpack;
pub(crate) mod writers;

/// The engine's built-in volume driver.
const LOCAL_DRIVER: &str = "local";

/// Whether the engine generated this volume name, which then has 64 hexadecimal digits.
pub(crate) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}
