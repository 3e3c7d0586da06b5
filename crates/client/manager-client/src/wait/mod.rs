//! Waits for services to converge, and shows their progress. Every wait is paced by a [`Wait`].

mod convergence;
mod patience;
pub mod removal;
pub mod snapshot;
mod view;
mod watch;

use std::time::Duration;

use wire::api::service_spec::Mode;

pub use convergence::crash_loop_advice;
pub use patience::{OUTAGE_MAX, Wait};
pub use view::canary;
pub use watch::{ProgressReport, converge, interrupted_message, read as watch_service};

use docker_cli::parse::scalar;

/// Flags of every command that waits.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Waiting")]
pub struct WaitArgs {
    /// Return immediately instead of waiting
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(default_value = "false", hide_default_value = true, hide_possible_values = true)]
    pub detach: bool,
    /// Stop waiting after this long, with exit code 3 (default: no timeout, unless tasks keep
    /// failing)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub timeout: Option<Duration>,
    /// Do not show progress
    #[arg(short, long)]
    pub quiet: bool,
}

/// A service to wait for.
#[derive(Debug, Clone, Default)]
pub struct Target {
    /// Id.
    pub id: String,
    /// Name.
    pub name: String,
    /// The service's version after the change. Older progress reports are ignored.
    pub version: u64,
    /// Whether the service is a job.
    pub job: bool,
    /// Whether the service is global.
    pub global: bool,
    /// Whether failed tasks restart without limit, so that managers never report the service as
    /// failed.
    pub restarts_forever: bool,
    /// The command did not change the service, so running tasks skip the monitor period.
    pub is_unchanged: bool,
    /// Whether other services depend on this service. If so, its failure ends the whole wait.
    pub is_dependency: bool,
    /// The wait ends once the new tasks run. The caller watches their monitor period later.
    pub is_monitored_later: bool,
}

impl Target {
    /// Creates the target for a service that the manager returned.
    pub fn of(service: &wire::api::Service) -> Self {
        use crate::resolve::Named;
        let version = service.meta.as_ref().and_then(|m| m.version);
        let restart = service.spec.as_ref().and_then(|spec| spec.task.as_ref()?.restart);
        let mode = service.spec.as_ref().and_then(|spec| spec.mode.as_ref());
        Self {
            restarts_forever: restart.is_none_or(|policy| policy.max_attempts == 0),
            is_unchanged: false,
            is_dependency: false,
            is_monitored_later: false,
            id: service.id.clone(),
            name: service.name().to_owned(),
            version: version.map_or(0, |v| v.index),
            job: docker_cli::spec::mode::is_job(mode),
            global: matches!(mode, Some(Mode::Global(_) | Mode::GlobalJob(_))),
        }
    }
}
