//! The web console: server-rendered pages and actions over the control API.
//!
//! The console has no permissions of its own: every request uses its visitor's client.
//! [`LocalConsole`] serves `swarmctl console` and `swarmd dev`. It listens on loopback and admits
//! only the browser that used its link. [`published`] serves users behind the ingress, on a
//! manager.
//!
//! `app` routes a request, `load` fetches the data, `pages` turns it into a `view` without any I/O,
//! and the templates render the view as HTML, escaping every value. [`application`] gives the same
//! verdicts to `swarmctl compose status`.

mod actions;
mod app;
mod chart;
mod failover;
mod load;
mod local;
mod login;
mod pages;
pub mod published;
mod reply;
mod server;
mod shell;
mod streams;
#[cfg(test)]
mod tests;
mod timeline;
mod view;
mod visitor;
mod websocket;

pub use load::applications::application;
pub use local::LocalConsole;
pub use pages::applications::Protection;
pub use pages::status::{Application, ApplicationRoute, ApplicationService, ApplicationVolume};
pub use visitor::Visitor;
