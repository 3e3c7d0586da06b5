//! Tests of complete nodes in one process.

mod api;
mod exec;
mod identity;
mod logs;
mod progress;
mod refusals;
mod roles;
mod settings;
mod standing;
mod support;
mod watch;
