//! The status that a manager reports to the others.

use std::collections::BTreeMap;

use wire::swarm::v1 as pb;

use crate::health::{self, Problem};

/// What a manager says of itself.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Its release.
    pub version: String,
    /// The newest feature level that it knows.
    pub level_max: u32,
    /// The condition of its disk.
    pub disk: Option<pb::DiskStatus>,
    /// What is wrong with it.
    pub problems: Vec<pb::ManagerProblem>,
}

/// The reports of the members that answer, by raft id.
pub type Reports = BTreeMap<u64, Report>;

impl Report {
    /// Of this manager.
    pub fn own(problems: &[Problem]) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level_max: types::level::NEWEST,
            disk: Some(health::disk(problems)),
            problems: problems.iter().map(Into::into).collect(),
        }
    }

    pub(crate) fn of(status: pb::StatusResponse) -> Option<Self> {
        let own = status
            .members
            .into_iter()
            .find(|m| m.node_id == status.node_id)?;
        Some(Self {
            version: status.version,
            // Programs of the oldest level do not say.
            level_max: own.feature_level_max.max(types::level::OLDEST),
            disk: status.disk,
            problems: own.problems,
        })
    }
}
