//! What the leader remembers about a service, so that a later change cannot open its routes.

use std::collections::{BTreeMap, BTreeSet};

use super::route::Route;
use crate::time::Timestamp;

/// With a host appended, the label in which a user states the login service of that host.
pub const LOGIN_LABEL_PREFIX: &str = "swarmctl.login.";

/// The service label in which a client lists the hosts of login URLs that name a service of the
/// same file, while that service is not deployed. Commas separate them.
pub const AWAITED_LOGINS_LABEL: &str = "swarmctl.awaited-logins";

/// The parts of a service's protection that its specs do not determine. Clients never see them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Guards {
    /// The login services of the middleware that the service defines, by the host in their URLs.
    pub bindings: BTreeMap<String, Binding>,
    /// The routes that apply to the tasks of earlier spec versions.
    pub task_routes: Vec<TaskRoutes>,
}

impl Guards {
    /// Returns whether nothing is remembered.
    pub fn is_empty(&self) -> bool {
        self.bindings.is_empty() && self.task_routes.is_empty()
    }
}

/// The service that the host of a URL for forward authentication has been resolved to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The full name of the service. Unlike an ID, it stays the same if the service is recreated.
    /// It is empty while the host waits for a service.
    pub service: String,
    /// When the host was resolved.
    pub since: Timestamp,
    /// Whether an earlier release has guessed the service, and nobody has confirmed it since.
    pub is_guess: bool,
}

impl Binding {
    /// Returns the name of the service, unless the host still waits for one.
    pub fn bound(&self) -> Option<&str> {
        (!self.service.is_empty()).then_some(&self.service)
    }
}

/// A binding whose service has been removed, or no longer has the URL. It applies again when the
/// URL returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerBinding {
    /// The name of the service that had the binding.
    pub holder: String,
    /// The stack of that service; empty if it had none.
    pub stack: String,
    /// The host in the URL.
    pub host: String,
    /// The full name of the login service.
    pub service: String,
    /// See [`Binding::is_guess`].
    pub is_guess: bool,
}

/// The last routes that some tasks were given while they were up to date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRoutes {
    /// The spec versions of the tasks.
    pub spec_versions: BTreeSet<u64>,
    /// All their routes, including the open ones.
    pub routes: Vec<ResolvedRoute>,
}

/// The full names of login services, by the host in their URLs.
pub type Logins = BTreeMap<String, String>;

/// A route with the services that it asks for forward authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedRoute {
    /// The route.
    pub route: Route,
    /// Its login services.
    pub logins: Logins,
}
