//! The web console: server-rendered pages and actions over the control API.
//!
//! It has no rights of its own: every request is answered with the client of its visitor. [`Local`]
//! serves `swarmctl console` and `swarmd dev`: it listens on loopback and admits the one browser
//! that used its link. [`published`] serves users behind the ingress, on a manager.
//!
//! `app` asks the cluster, `pages` turns the answers into a `view` without any I/O, and the
//! templates turn a view into HTML, escaping every value.

mod actions;
mod app;
mod chart;
mod local;
mod login;
mod pages;
mod problems;
pub mod published;
mod reply;
mod server;
mod streams;
#[cfg(test)]
mod tests;
mod view;
mod visitor;

pub use local::Local;
pub use visitor::Visitor;
