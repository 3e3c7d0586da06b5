//! Translates the labels of Traefik 2 and 3 into routes. See `design/ingress.md`.
//!
//! A router is translated whole or refused. A refused router becomes a route that denies its
//! requests, so that they do not reach the tasks through another router.

pub mod dynamic_files;
mod entry_points;
mod labels;
mod logins;
mod middlewares;
mod router;
mod scheme;
mod servers;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt;

use types::id::StackId;
use types::route::Route;

pub use labels::{Labels, PORT_LABEL, PROXIES_LABEL, PUBLIC_LABEL, is_sensitive};
pub use logins::{LoginSource, is_login_url, login_sources};
pub use settings::{
    Exposure, Published, Settings, below_mount, is_summary, is_traefik, static_file_names,
};

/// A service with its labels.
#[derive(Debug, Clone, Default)]
pub struct Service {
    /// Its name in the cluster.
    pub name: String,
    /// Its stack.
    pub stack: Option<String>,
    /// The deployers' stack that owns it; `None` if only admins control it.
    pub owner: Option<StackId>,
    /// Its Traefik labels.
    pub labels: Labels,
    /// The lowest port that it is known to listen on.
    pub port: Option<u16>,
    /// Its static configuration, if it is Traefik itself.
    pub settings: Option<Settings>,
    /// The routes that the cluster has stored for it.
    pub stored_routes: Vec<Route>,
}

/// What a service's labels may refer to.
#[derive(Debug, Clone, Copy, Default)]
pub struct Context<'a> {
    /// The other services whose middlewares it may use.
    pub neighbors: &'a [&'a Service],
    /// The services of its owner and of the admins. They include the Traefik services whose entry
    /// points apply to it, and those that define the middlewares of these entry points.
    pub proxies: &'a [&'a Service],
}

/// A router that is not served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedRouter {
    /// The name of the router.
    pub router: String,
    /// The cause, which contains no password hash.
    pub cause: String,
    /// Whether the router only waits for another service, such as one that defines its middleware.
    pub is_pending: bool,
}

impl fmt::Display for RefusedRouter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { router, cause, .. } = self;
        write!(f, "Traefik router {router:?} is refused: {cause}")
    }
}

impl RefusedRouter {
    /// Describes a router in [`Translation::tolerated`].
    pub fn as_warning(&self) -> String {
        let Self { router, cause, .. } = self;
        format!("Traefik router {router:?} is served to everyone, but {cause}")
    }
}

/// The result for one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translation {
    /// Its routes, of which no two collide.
    pub routes: Vec<Route>,
    /// The routers that are not served.
    pub refusals: Vec<RefusedRouter>,
    /// The routers that are served although their entry points are not known to be public.
    pub tolerated: Vec<RefusedRouter>,
    /// What else differs from Traefik.
    pub warnings: Vec<String>,
}

/// Translates the routers of a service.
pub fn translate(service: &Service, context: Context<'_>) -> Translation {
    router::translate(service, context)
}

/// Returns why the route of a refused router denies all requests, or `None` for any other route.
pub fn refusal_of(route: &Route) -> Option<RefusedRouter> {
    // A router that leads to `noop@internal` denies its requests without a cause.
    let mut keys = route.middlewares.iter();
    let (_, cause) = keys.find(|(key, cause)| key == "deny" && !cause.is_empty())?;
    Some(RefusedRouter { router: route.router.clone()?, cause: cause.clone(), is_pending: false })
}
