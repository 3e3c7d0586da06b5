//! The web console: server-rendered pages and actions over the control API.
//!
//! It has no rights of its own. [`respond`] answers a request with the client that it is given, so
//! whoever calls it decides who the user is. [`Local`] does that for `swarmctl console` and
//! `swarmd dev`: it listens on loopback and admits the one browser that used its link.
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
mod reply;
mod streams;
#[cfg(test)]
mod tests;
mod view;

pub use app::respond;
pub use local::Local;
pub use reply::Reply;
