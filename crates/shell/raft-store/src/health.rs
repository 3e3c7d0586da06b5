//! A manager's health problems, shared by its status, its metrics and its log.

use std::sync::Arc;

use consensus::{RaftId, Role, Stall};
use raft_node::{Disk, Status};
use tokio::sync::watch;
use wire::swarm::v1 as pb;

/// A condition that persists until its cause is fixed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The disk has no space for new entries.
    #[error("the disk of this manager is full: free some space on it")]
    DiskFull,
    /// A write or a sync has failed.
    #[error("{0}")]
    DiskFailed(String),
    /// A write hangs.
    #[error("a write to the disk of this manager hangs: check the disk{}", leadership_hint(*leads))]
    DiskStalled {
        /// Whether the manager is still the leader.
        leads: bool,
    },
    /// The state machine hangs.
    #[error(
        "this manager is stuck applying its log: restart it if that lasts{}",
        leadership_hint(*leads)
    )]
    ApplyStalled {
        /// Whether the manager is still the leader.
        leads: bool,
    },
    /// The committed entry at this index differs from the leader's.
    #[error(
        "this manager has committed another entry {0} than its leader and takes no more, since a \
         majority was put back to an earlier state: copy its state directory if you need what only \
         it has, then `swarmctl node demote` it and `swarmctl node promote` it again"
    )]
    LogDiverged(u64),
    /// The cluster state has differed from the leader's since this version.
    #[error(
        "the cluster state of this manager differs from the leader's since version {0}: `swarmctl \
         cluster status` on it says what to do"
    )]
    StateDiverged(u64),
    /// The manager at this address forced a new cluster, and lacks writes that this one has.
    #[error(
        "the manager at {0} was forced to continue alone, without changes that this one has: \
         there are two clusters; {SPLIT_BRAIN_HINT}"
    )]
    SecondCluster(String),
    /// The manager at this address was removed, or left behind by a recovery, and runs with its old
    /// log.
    #[error(
        "the former manager at {0} is running with an earlier state of the cluster, so there \
         may be two clusters; {SPLIT_BRAIN_HINT}"
    )]
    FormerManager(String),
    /// This manager was forced from a log that is older than the other cluster's leader.
    #[error(
        "manager {0} leads managers that this one has never known: there are two clusters; \
         {SPLIT_BRAIN_HINT}"
    )]
    UnknownLeader(RaftId),
}

const SPLIT_BRAIN_HINT: &str = "stop the managers of the one to give up, move `raft` out of their \
    state directories, and `swarmd run --manager ADDR` with a manager of the other";

fn leadership_hint(leads: bool) -> &'static str {
    if leads {
        "; it gives leadership away as soon as a majority of other managers can write"
    } else {
        ""
    }
}

impl Problem {
    /// Returns the machine-readable name.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::DiskFull => "disk-full",
            Self::DiskFailed(_) => "disk-failed",
            Self::DiskStalled { .. } => "disk-stalled",
            Self::ApplyStalled { .. } => "apply-stalled",
            Self::LogDiverged(_) => "log-diverged",
            Self::StateDiverged(_) => "tables-differ",
            Self::SecondCluster(_) | Self::FormerManager(_) | Self::UnknownLeader(_) => {
                "second-cluster"
            }
        }
    }
}

impl From<&Problem> for pb::ManagerProblem {
    fn from(problem: &Problem) -> Self {
        Self { kind: problem.kind().to_owned(), message: problem.to_string() }
    }
}

/// Returns the disk problem that blocks writes, if any.
pub(crate) fn disk_problem(disk: &Disk) -> Option<Problem> {
    match disk {
        Disk::Ok | Disk::OnBallast => None,
        Disk::Full => Some(Problem::DiskFull),
        Disk::Failed(why) => Some(Problem::DiskFailed(why.clone())),
    }
}

/// Returns the problems of a raft node.
pub fn problems(status: &Status) -> Vec<Problem> {
    let (health, leads) = (status.health, status.role == Role::Leader);
    let stall = health.stall.map(|stall| match stall {
        Stall::Disk => Problem::DiskStalled { leads },
        Stall::Apply => Problem::ApplyStalled { leads },
    });
    let rival = health.rival.and_then(|id| status.membership.members.get(&id));
    let all = [
        // A stall that is caused by a full disk is not reported separately.
        disk_problem(&status.disk).or(stall),
        (status.disk == Disk::OnBallast).then_some(Problem::DiskFull),
        health.diverged_at.map(Problem::LogDiverged),
        rival.map(|rival| Problem::SecondCluster(rival.addr.clone())),
        health.unknown_leader.map(Problem::UnknownLeader),
    ];
    all.into_iter().flatten().collect()
}

/// Derives the disk status from a list of problems.
pub fn disk(problems: &[Problem]) -> pb::DiskStatus {
    use pb::disk_status::State;
    let disk_problem = |problem: &Problem| {
        let state = match problem {
            Problem::DiskFull => State::Full,
            Problem::DiskFailed(_) => State::Failed,
            Problem::DiskStalled { .. } => State::Stalled,
            _ => return None,
        };
        Some((state, problem.to_string()))
    };
    let (state, message) =
        problems.iter().find_map(disk_problem).unwrap_or((State::Ok, String::new()));
    pb::DiskStatus { state: state.into(), message, ..Default::default() }
}

/// Logs the start and the end of each problem, until the raft node stops.
pub async fn log_changes(mut status: watch::Receiver<Arc<Status>>) {
    let lacks = |list: &[Problem], problem: &Problem| {
        list.iter().all(|listed| listed.kind() != problem.kind())
    };
    let mut previous = Vec::new();
    loop {
        let changed = status.wait_for(|status| problems(status) != previous).await;
        let Ok(current) = changed.map(|status| problems(&status)) else {
            return;
        };

        for problem in current.iter().filter(|problem| lacks(&previous, problem)) {
            match problem {
                Problem::LogDiverged(_) | Problem::SecondCluster(_) | Problem::UnknownLeader(_) => {
                    tracing::error!(problem = problem.kind(), "{problem}");
                }
                _ => tracing::warn!(problem = problem.kind(), "{problem}"),
            }
        }
        for problem in previous.iter().filter(|problem| lacks(&current, problem)) {
            tracing::info!(problem = problem.kind(), "a problem of this manager is over");
        }
        previous = current;
    }
}
