//! The status that a manager reports to the others.

use std::collections::BTreeMap;

use wire::swarm::v1 as pb;

use crate::health::{self, Problem};

/// The status that a manager reports about itself.
#[derive(Debug, Clone, Default)]
pub struct ManagerReport {
    /// Its release.
    pub version: String,
    /// The newest feature level that it supports.
    pub level_max: u32,
    /// The condition of its disk.
    pub disk: Option<pb::DiskStatus>,
    /// Its health problems.
    pub problems: Vec<pb::ManagerProblem>,
    /// The addresses on which it serves users.
    pub user_addresses: Vec<String>,
    /// The problems of the cluster that only it knows of.
    pub observed: Vec<pb::Problem>,
}

/// The reports of the members that answer, by raft id.
pub type ManagerReports = BTreeMap<u64, ManagerReport>;

impl ManagerReport {
    /// Creates this manager's report.
    pub fn own(problems: &[Problem]) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            level_max: types::level::NEWEST,
            disk: Some(health::disk(problems)),
            problems: problems.iter().map(Into::into).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn of(status: pb::StatusResponse) -> Option<Self> {
        let own = status.members.into_iter().find(|m| m.node_id == status.node_id)?;
        Some(Self {
            version: status.version,
            level_max: own.feature_level_max,
            disk: status.disk,
            problems: own.problems,
            user_addresses: own.user_addresses,
            observed: own.observed,
        })
    }
}
