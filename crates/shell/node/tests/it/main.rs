//! Tests of complete nodes in one process.

mod api;
mod exec;
mod identity;
mod logs;
mod permissions;
mod progress;
mod roles;
mod settings;
mod startup_errors;
mod support;
mod watch;
