//! The typed values of the service and cluster settings that extend SwarmKit's specs.
//!
//! In the API, the log and snapshots, each option is a label whose key begins with [`PREFIX`], so
//! that any SwarmKit client preserves it in a read-modify-write. [`crate::settings`] maps the
//! fields to labels, and the crate `validate` checks combinations of options.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use thiserror::Error;

use crate::autoscale::Autoscale;
use crate::id::ServiceId;
use crate::route::{self, Route};
use crate::time::Timestamp;

/// The key prefix that is reserved for options.
pub const PREFIX: &str = "swarm.";

/// The key prefix of the service options of later releases. See
/// `design/decisions/0456-reserve-a-prefix-for-later-service-options.md`.
pub const RESERVED_PREFIX: &str = "swarm.option.";

/// The service label that stores [`Stopped`].
pub const STOPPED_LABEL: &str = "swarm.update.stopped";

/// The default of [`Schedule::history`].
pub const SCHEDULE_HISTORY_DEFAULT: u32 = 3;

/// Highest priority of a service.
pub const PRIORITY_MAX: u8 = 100;

/// The options of a service. Each field needs a row in [`crate::settings::SETTINGS`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceOptions {
    /// How nodes are ranked; `None` for the cluster's default.
    pub strategy: Option<Strategy>,
    /// From 0 to [`PRIORITY_MAX`]. If preemption is on, tasks may evict those of lower priority.
    pub priority: u8,
    /// Affinity expressions, as the user wrote them.
    pub affinities: Vec<String>,
    /// The services that must be ready before this one starts.
    pub depends_on: Vec<Dependency>,
    /// The set whose members the replicas are.
    pub members: Option<crate::members::Members>,
    /// Lets running replicas join a set although they may have anonymous volumes.
    pub anonymous_volumes: Option<crate::members::AnonymousVolumes>,
    /// When the service's job is run; `None` is once for each version of the service.
    pub schedule: Option<Schedule>,
    /// Whether tasks move to nodes that joined later.
    pub rebalance: Rebalance,
    /// How long an update may make no progress; `None` for the default, zero for no limit.
    pub progress_deadline: Option<Duration>,
    /// How long another image may fail its checks when it first starts on the service's data;
    /// `None` for the default, zero for no protection.
    pub first_start_deadline: Option<Duration>,
    /// Whether a release takes a local snapshot before it changes the image; `None` to take one
    /// only if an image from a registry starts on the service's own data.
    pub snapshot: Option<bool>,
    /// Whether another image must not start without its snapshot, even with a backup or consent.
    pub requires_snapshot: bool,
    /// How long a run of the job may take, including retries; `None` for no limit.
    pub job_deadline: Option<Duration>,
    /// Routes, by the names that their labels give them.
    pub routes: BTreeMap<String, Route>,
    /// Replicas that an update replaces before it waits to be promoted; 0 for no wait.
    pub canary: u32,
    /// Percentage points by which the error rate of an update's new tasks may exceed that of the
    /// old ones before it is rolled back; 0 for no such rollback.
    pub error_margin: u8,
    /// The autoscaling policy.
    pub autoscale: Option<Autoscale>,
    /// Set while the service is stopped.
    pub stopped: Option<Stopped>,
}

/// The setting of a stopped service. It has no tasks and starts no scheduled runs, but keeps its
/// replica count and the records of its tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stopped {
    /// Replaces the stop grace period of the tasks.
    pub grace_period: Option<Duration>,
}

/// The options of a cluster. Each field needs a row in [`crate::settings::SETTINGS`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterOptions {
    /// The default placement strategy.
    pub strategy: Strategy,
    /// Whether tasks may evict those of lower priority.
    pub preemption: bool,
    /// The manual rebalance in progress.
    pub rebalancing: Option<Rebalancing>,
}

/// A rebalance request. It stays in the cluster state until it is complete, so that a new leader
/// continues it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rebalancing {
    /// The only service whose tasks move; `None` is all.
    pub service: Option<ServiceId>,
    /// The number of moves that are still allowed.
    pub moves_left: u32,
    /// The time of the request.
    pub asked_at: Timestamp,
}

/// How the nodes that could take a task are ranked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Strategy {
    /// The node with the fewest tasks first, as SwarmKit does.
    #[default]
    Spread,
    /// The fullest node that still fits first, as classic Swarm did.
    Binpack,
    /// A pseudo-random node that depends only on the task.
    Random,
}

/// Whether tasks move to nodes that joined later.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Rebalance {
    /// Only on request.
    #[default]
    Manual,
    /// After nodes join or come back, a few at a time.
    Auto,
}

/// A service that must be ready before another one starts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    /// Name of the other service.
    pub service: String,
    /// The condition to wait for.
    pub condition: DependencyCondition,
}

/// The condition that a dependency must meet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyCondition {
    /// All its tasks run; a task with a health check runs when it is healthy.
    #[default]
    Healthy,
    /// All its tasks were started, whether they are healthy or not. Those of a job may have ended.
    Started,
    /// It is a job and all its tasks are complete.
    Completed,
}

/// The cron schedule of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// Cron expression, as the user wrote it.
    pub cron: String,
    /// IANA name of the time zone it is read in; empty is UTC.
    pub time_zone: String,
    /// The policy for overlapping runs.
    pub concurrency: Concurrency,
    /// The policy for missed runs.
    pub missed: MissedRuns,
    /// The number of finished runs whose tasks are kept.
    pub history: u32,
}

/// What happens when a run is due and the previous one has not finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Concurrency {
    /// Both run.
    Allow,
    /// The new run is skipped.
    #[default]
    Forbid,
    /// The old one is stopped.
    Replace,
}

/// What happens to runs that were due while the cluster had no leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MissedRuns {
    /// They are skipped.
    Skip,
    /// One run makes up for all of them.
    #[default]
    Once,
}

/// An unknown or malformed label with the prefix [`PREFIX`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("labels[{key}]: {problem}")]
pub struct OptionError {
    /// The label's key.
    pub key: String,
    /// The cause, including the valid values.
    pub problem: String,
}

impl ServiceOptions {
    /// How long a stopping task may finish the requests of its routes; `None` without routes.
    pub fn drain(&self) -> Option<Duration> {
        let routes = self.routes.values().filter(|route| route.has_tasks());
        routes.map(|route| route.drain.unwrap_or(route::DRAIN_DEFAULT)).max()
    }
}

impl fmt::Display for Rebalancing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, moves_left, asked_at } = self;
        write!(f, "moves={moves_left},asked-at={}", asked_at.0)?;
        match service {
            Some(id) => write!(f, ",service={id}"),
            None => Ok(()),
        }
    }
}

impl FromStr for Rebalancing {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut request = Self { service: None, moves_left: 0, asked_at: Timestamp::ZERO };
        let refuse =
            || format!("{text:?} is not a request to rebalance, `cluster rebalance` makes one");
        for part in text.split(',') {
            let (key, value) = part.split_once('=').ok_or_else(refuse)?;
            match key {
                "moves" => request.moves_left = value.parse().map_err(|_| refuse())?,
                "asked-at" => {
                    request.asked_at = Timestamp(value.parse().map_err(|_| refuse())?);
                }
                "service" => request.service = Some(value.parse().map_err(|_| refuse())?),
                _ => return Err(refuse()),
            }
        }
        Ok(request)
    }
}

impl Schedule {
    /// A schedule with every policy at its default.
    pub fn of(cron: impl Into<String>) -> Self {
        Self {
            cron: cron.into(),
            time_zone: String::new(),
            concurrency: Concurrency::default(),
            missed: MissedRuns::default(),
            history: SCHEDULE_HISTORY_DEFAULT,
        }
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.condition)
    }
}

impl FromStr for Dependency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (service, condition) = match text.split_once(':') {
            Some((service, condition)) => (service, condition.parse()?),
            None => (text, DependencyCondition::default()),
        };
        if service.is_empty() {
            return Err(format!("{text:?} names no service, write SERVICE[:healthy|completed]"));
        }
        Ok(Self { service: service.to_owned(), condition })
    }
}

/// Implements `Display` and `FromStr` for keyword enums. A parse error lists the keywords.
macro_rules! keywords {
    ($($kind:ident { $($variant:ident = $word:literal),+ })+) => { $(
        impl $kind {
            /// Every value, as users write it.
            pub const WORDS: &'static [&'static str] = &[$($word),+];
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $word),+ })
            }
        }

        impl FromStr for $kind {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(format!("{text:?} is not one of {}", Self::WORDS.join(", "))),
                }
            }
        }
    )+ };
}

keywords! {
    Strategy { Spread = "spread", Binpack = "binpack", Random = "random" }
    Rebalance { Manual = "manual", Auto = "auto" }
    DependencyCondition { Healthy = "healthy", Started = "started", Completed = "completed" }
    Concurrency { Allow = "allow", Forbid = "forbid", Replace = "replace" }
    MissedRuns { Skip = "skip", Once = "once" }
}
