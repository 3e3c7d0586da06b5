//! Checks changes without a cluster, for a dry run that reaches no manager.

use cluster_state::{Action, Draft, State};
use types::{Cluster, ClusterId, ClusterSpec, Timestamp};

use super::{Checker, Result};
use crate::crud;
use crate::volume::CheckMode;

impl Checker {
    /// Starts from the settings of a new cluster of this release, and assumes that it has the nodes
    /// and the backup targets that the services need.
    ///
    /// # Errors
    /// If the placeholder cluster cannot be drafted.
    pub fn offline(now: Timestamp) -> Result<Self> {
        let cluster = Cluster {
            feature_level: types::level::NEWEST,
            ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
        };
        let mut draft = Draft::new(&State::default(), now);
        crud::run(&mut draft, Action::Create(cluster.into()))?;

        Ok(Self { mode: CheckMode::Offline, ..Self::new(draft.state(), now) })
    }
}

#[cfg(test)]
mod tests {
    use types::backup::label::TARGET;
    use types::claim::{COPIES_LABEL, PIN_LABEL};
    use types::container::{Mount, MountKind, VolumeOptions};
    use types::replication::REPLICATED_LABEL;
    use types::{Annotations, ServiceSpec};
    use wire::swarm::v1 as pb;
    use wire::swarm::v1::proposed_change::Change;

    use super::*;

    const NOW: Timestamp = Timestamp::ZERO;

    fn offline() -> Checker {
        Checker::offline(NOW).unwrap()
    }

    /// A checker for a cluster that was reached, and has neither nodes nor backup targets.
    fn online() -> Checker {
        let cluster = Cluster {
            feature_level: types::level::NEWEST,
            ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
        };
        Checker::new(&test_state::state_with(NOW, [cluster.into()]), NOW)
    }

    /// Checks services that all mount the volume `data` with these labels.
    fn check(
        mut checker: Checker,
        services: &[&str],
        labels: &[(&str, &str)],
    ) -> pb::CheckChangesResponse {
        let labels =
            labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        let mount = Mount {
            kind: MountKind::Volume,
            source: "data".into(),
            target: "/data".into(),
            volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
            ..Mount::default()
        };

        for &name in services {
            let mut spec =
                ServiceSpec { annotations: Annotations::named(name), ..ServiceSpec::default() };
            let container = spec.task.container_mut().unwrap();
            container.image = "app:1".into();
            container.mounts.push(mount.clone());

            let change = Some(Change::Service((&spec).into()));
            checker.check(pb::ProposedChange { change }).unwrap();
        }
        checker.finish()
    }

    #[test]
    fn nodes_and_backup_targets_are_assumed_only_offline() {
        for (label, refusal) in [
            ((TARGET, "offsite"), "backup target \"offsite\""),
            ((REPLICATED_LABEL, "1G"), "needs 3 managers"),
        ] {
            assert_eq!(check(offline(), &["db"], &[label]), pb::CheckChangesResponse::default());

            let answer = check(online(), &["db"], &[label]);
            assert!(answer.refusals.concat().contains(refusal), "{answer:?}");
        }
    }

    #[test]
    fn services_that_share_a_volume_need_no_node_offline() {
        let answer = check(offline(), &["app", "worker"], &[(COPIES_LABEL, "one")]);
        assert_eq!(answer, pb::CheckChangesResponse::default());
    }

    #[test]
    fn settings_that_no_cluster_accepts_are_refused_offline() {
        let answer = check(offline(), &["db"], &[(TARGET, "offsite"), (PIN_LABEL, "false")]);
        assert!(answer.refusals.concat().contains("cannot be backed up"), "{answer:?}");
    }
}
