//! Random replication groups and reports about them.

use types::NodeId;
use types::id::ReplicationGroupId;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, GroupSpec, LinkState, Member, MemberStage,
    NodeReport, ReplicationGroup, Usage,
};

use super::Gen;

impl Gen {
    /// A group.
    pub fn replication_group(&mut self) -> ReplicationGroup {
        ReplicationGroup {
            id: ReplicationGroupId::random(self.entropy()),
            meta: self.meta(),
            spec: self.group_spec(),
            secret: types::SecretBytes::new(self.bytes()),
            epoch: self.number(),
            since: self.timestamp(),
            degraded_at: self.timestamp(),
            destination: self.maybe(|g| NodeId::random(g.entropy())),
            verified_at: self.timestamp(),
            differing_bytes: self.number(),
        }
    }

    fn group_spec(&mut self) -> GroupSpec {
        use GroupPhase::{
            Alone, Confirming, Creating, Deleting, Fencing, Isolating, Paired, Switching, Syncing,
        };
        use MemberStage::{
            Active, Exported, Exporting, Importing, Joining, Leaving, Precopying, Removing,
        };
        let phases =
            [Creating, Paired, Switching, Fencing, Isolating, Alone, Syncing, Confirming, Deleting];
        let stages =
            [Precopying, Joining, Importing, Active, Leaving, Exporting, Exported, Removing];
        let volumes = self.list(|g| {
            let (size, stage) = (g.number(), g.pick(&stages));
            (g.text(), Member { size, stage, grows: g.flip() })
        });
        GroupSpec {
            term: self.number(),
            index: self.number_u32(),
            phase: self.pick(&phases),
            primary: NodeId::random(self.entropy()),
            standby: self.maybe(|g| NodeId::random(g.entropy())),
            size: self.number(),
            usable_size: self.number(),
            reset_term: self.number(),
            is_forced: self.flip(),
            is_verifying: self.flip(),
            volumes: volumes.into_iter().collect(),
        }
    }

    pub(super) fn replication_report(&mut self) -> NodeReport {
        let copies = self.list(|g| (ReplicationGroupId::random(g.entropy()), g.copy_report()));
        NodeReport {
            epoch: self.number(),
            unsupported: self.text(),
            free_bytes: self.number(),
            room_bytes: self.maybe(Self::number),
            copies: copies.into_iter().collect(),
        }
    }

    fn copy_report(&mut self) -> CopyReport {
        CopyReport {
            spec: self.group_spec(),
            size: self.number(),
            device: self.maybe(Self::replication_device),
            may_resync: self.flip(),
            is_refused: self.flip(),
            is_mounted: self.flip(),
            finished: self.texts().into_iter().collect(),
            differing_bytes: self.maybe(Self::number),
            error: self.text(),
            usage: Usage { used: self.number(), rise: self.number(), needed: self.number() },
            sequence: self.number(),
            is_restored: self.flip(),
            is_damaged: self.flip(),
        }
    }

    fn replication_device(&mut self) -> Device {
        use DiskState::{Consistent, Diskless, Inconsistent, Outdated, Unknown, UpToDate};
        use LinkState::{Connected, Connecting, Resyncing, StandAlone, Verifying};
        let disks = [Unknown, Diskless, Inconsistent, Outdated, Consistent, UpToDate];
        Device {
            is_primary: self.flip(),
            link: self.pick(&[StandAlone, Connecting, Connected, Resyncing, Verifying]),
            disk: self.pick(&disks),
            peer_disk: self.pick(&disks),
            is_frozen: self.flip(),
            percent: self.number_u32(),
        }
    }
}
