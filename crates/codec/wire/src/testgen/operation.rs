//! Random backup targets and operations.

use std::time::Duration;

use types::backup::{Method, Retention, Snapshot};
use types::data_history::{
    Cause, DataHistory, HistoryReport, Position, Setback, Standing, StoredBackup,
};
use types::id::ReleaseId;
use types::local_snapshot::{LocalSnapshot, SnapshotRestore};
use types::operation::{Integrity, Move, OperationKind, OperationOutcome, Phase, Restore, Verify};
use types::removal::{Removal, SpareState, Undelete};
use types::{Annotations, NodeId, Operation, OperationId, Target, TargetId};

use super::Gen;

impl Gen {
    /// A backup target.
    pub fn target(&mut self) -> Target {
        let credentials = self.list(|g| (g.text(), g.secret_bytes()));
        Target {
            id: TargetId::random(self.entropy()),
            meta: self.meta(),
            annotations: Annotations::named(self.text()),
            location: self.text(),
            credentials: credentials.into_iter().collect(),
            password: self.secret_bytes(),
            cron: self.text(),
            check_cron: self.text(),
            time_zone: self.text(),
            retention: self.retention(),
            floor: self.maybe(Self::retention),
            has_cluster_state: self.flip(),
            is_confirmed: self.flip(),
            is_read_only: self.flip(),
            default_since: self.meta().created_at,
        }
    }

    /// An operation on a volume.
    pub fn operation(&mut self) -> Operation {
        use Integrity::{Damaged, Intact, Repaired, Unknown};
        use Phase::{Assigned, Done, Failed, Running, Stopping, Swapping};
        Operation {
            id: OperationId::random(self.entropy()),
            meta: self.meta(),
            volume: self.text(),
            slot: self.number(),
            node: NodeId::random(self.entropy()),
            target: self.text(),
            work: self.work(),
            phase: self.pick(&[Assigned, Running, Stopping, Swapping, Done, Failed]),
            outcome: OperationOutcome {
                message: self.text(),
                snapshots: self.list(Self::backup_snapshot),
                history: self.history_report(),
                previous: self.text(),
                is_in_use: self.flip(),
                repositories: self.list(Self::text),
                paused_millis: self.number(),
                copied_bytes: self.number(),
                total_bytes: self.number(),
                integrity: self.pick(&[Unknown, Intact, Repaired, Damaged]),
            },
        }
    }

    fn backup_snapshot(&mut self) -> Snapshot {
        use Standing::{Contested, Doubted, Ordinary, Restored};
        Snapshot {
            id: self.text(),
            time: self.timestamp(),
            bytes: self.number(),
            host: self.text(),
            is_dump: self.flip(),
            is_scheduled: self.flip(),
            origin: self.text(),
            inner_volumes: self.list(Self::text),
            images: self
                .list(|g| types::writer::ServiceImage { service: g.text(), image: g.text() }),
            position: Position { generation: self.number(), number: self.number() },
            standing: self.pick(&[Ordinary, Restored, Doubted, Contested]),
            architecture: self.text(),
        }
    }

    fn setback_cause(&mut self) -> Cause {
        self.pick(&[Cause::OlderDisk, Cause::Emptied, Cause::NoRecord])
    }

    fn history_report(&mut self) -> HistoryReport {
        HistoryReport {
            position: Position { generation: self.number(), number: self.number() },
            is_recorded: self.flip(),
            has_files: self.flip(),
            is_return: self.flip(),
            setback: self.maybe(Self::setback_cause),
            last_good: self.maybe(|g| Box::new(g.backup_snapshot())),
        }
    }

    pub(super) fn data_history(&mut self) -> DataHistory {
        let backup =
            |g: &mut Self| StoredBackup { target: g.text(), snapshot: g.backup_snapshot() };
        DataHistory {
            chosen_at: self.timestamp(),
            restored: self.maybe(|g| Box::new(backup(g))),
            setback: self
                .maybe(|g| Box::new(Setback { cause: g.setback_cause(), last_good: backup(g) })),
            undos: Vec::from_iter(self.maybe(|g| types::data_history::Undo {
                position: Position { generation: g.number(), number: g.number() },
                back_to: g.number(),
            })),
        }
    }

    fn retention(&mut self) -> Retention {
        let text = self.pick(&["last=1", "hourly=2,yearly=9"]);
        text.parse().unwrap_or_default()
    }

    fn removal(&mut self) -> Removal {
        use SpareState::{Discarded, Expired, Kept, Lost};
        Removal {
            user: self.text(),
            stack: self.maybe(|g| types::id::StackId::random(g.entropy())),
            removed_at: self.timestamp(),
            period: Duration::from_secs(self.number()),
            was_protected: self.flip(),
            claims: self.list(Self::claim),
            spare: self.pick(&[Kept, Expired, Discarded, Lost]),
        }
    }

    fn work(&mut self) -> OperationKind {
        let dump = Method::Command {
            service: self.text(),
            line: self.text(),
            timeout: self.maybe(|g| Duration::from_millis(g.number())),
        };
        let (part, prefix) = (self.pick(&[0, 1, 4]), self.text());
        let snapshot = Method::Snapshot(Duration::from_millis(self.number()));
        let backup = OperationKind::Backup {
            method: self.pick(&[snapshot, Method::Live, dump]),
            retention: self.maybe(Self::retention),
        };
        let restore = OperationKind::Restore(Restore {
            source: self.text(),
            source_slot: self.number(),
            snapshot: self.text(),
            abandoned: self.maybe(|g| NodeId::random(g.entropy())),
        });
        let claims = self.list(|g| (g.text(), g.number()));
        let moved = OperationKind::Move(Move {
            from: NodeId::random(self.entropy()),
            claims: claims.into_iter().collect(),
        });

        let release = ReleaseId::random(self.entropy());
        let local_snapshot = OperationKind::LocalSnapshot(LocalSnapshot {
            release,
            images: self.list(|g| (g.text(), g.text())).into_iter().collect(),
            volumes: self.list(|g| (g.text(), g.number())).into_iter().collect(),
            captured_at: self.maybe(|g| types::Timestamp(g.number())),
            is_outside_release: self.flip(),
            is_required: self.flip(),
            earlier_attempts: self.list(Self::timestamp),
        });
        let snapshot_restore =
            SnapshotRestore { release, snapshot: OperationId::random(self.entropy()) };

        let removal = OperationKind::Removal(Box::new(self.removal()));
        let undelete = OperationKind::Undelete(Box::new(Undelete {
            removal: OperationId::random(self.entropy()),
            displaced_id: OperationId::random(self.entropy()),
            displaced: self.removal(),
        }));

        self.pick(&[
            OperationKind::Check,
            OperationKind::List,
            backup,
            restore,
            moved,
            removal,
            undelete,
            local_snapshot,
            OperationKind::SnapshotRestore(snapshot_restore),
            OperationKind::Verify(Verify::Repository { part }),
            OperationKind::Verify(Verify::Snapshot { prefix }),
        ])
    }
}
