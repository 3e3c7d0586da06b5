//! Planted bugs, which prove that the invariants can fail. They are planted in the source of
//! `leadership` ([`planted`]), in the stages' plans ([`corrupt_plan`]), or in the simulator's
//! drivers.

mod members;
mod pinning;
mod plans;
pub(crate) mod planted;

use std::cell::Cell;

pub(crate) use plans::corrupt_plan;

thread_local! {
    /// Thread-local, because a run has one thread and the product's functions take no bug
    /// parameter.
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Selects the bug that is active in [`planted`] on this thread.
pub(crate) fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

macro_rules! bugs {
    ($($(#[doc = $text:literal])+ $name:ident,)+) => {
        /// A bug that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[doc = $text])+ $name,)+
        }

        /// Every bug that can be planted.
        pub const BUGS: &[Bug] = &[$(Bug::$name,)+];

        impl Bug {
            fn is_planted(self) -> bool {
                PLANTED.get() == Some(self)
            }

            /// Returns a description of the bug.
            pub fn text(self) -> &'static str {
                match self {
                    $(Bug::$name => concat!($($text),+).trim_ascii(),)+
                }
            }
        }
    };
}

bugs! {
    /// Writes of the log are reported durable before they are.
    SkipSync,
    /// The vote does not survive a restart.
    ForgetVote,
    /// The last entry that is not known to be committed does not survive a restart.
    LoseLastEntry,
    /// Writes that contain entries leave the hard state out.
    DropHardState,
    /// A manager that lost its disk keeps its old raft ID.
    ReuseRaftId,
    /// A manager keeps running although its leader reports that it lost entries.
    TrustCopy,
    /// Committed entries are skipped while a snapshot is being created.
    SkipApply,
    /// Some committed entries are applied a second time.
    ApplyTwice,
    /// Snapshots contain the initial membership.
    SnapshotWithoutMembership,
    /// A snapshot's content is newer than its index.
    SnapshotTooEarly,
    /// A restored snapshot lacks the records of tasks that ended.
    SnapshotWithoutHistory,
    /// A follower leaves out the last action of some transactions.
    DropActions,
    /// Clients are answered when a write is proposed.
    AckBeforeCommit,
    /// An unknown outcome is reported to the client as a failure.
    UnknownIsFailure,
    /// A leader serves reads without a read barrier.
    StaleRead,
    /// A watch leaves out a change after a reconnect.
    WatchGap,
    /// A leader starts before it has applied all earlier terms.
    LeadTooEarly,
    /// A deposed leader's view stays in use after a proposal was refused.
    KeepRefusedView,
    /// A manager that has led once does not lead again until it restarts.
    LeadOnce,
    /// Steps are applied without checking their guards.
    SkipGuards,
    /// The pipeline sleeps although the head changed after a stage planned.
    SleepThroughNews,
    /// The pipeline runs every second, even when idle.
    PollAtRest,
    /// Task records are never deleted.
    NoReaper,
    /// Records of tasks that ended are kept as long as their service lives.
    HoardHistory,
    /// Records of tasks that run are deleted.
    ReapTooEarly,
    /// Tasks are not evicted from nodes that no longer fit them.
    NoEnforcer,
    /// Replacements start without waiting for the delay or the old task.
    ForgetDelay,
    /// A replica on a node that is down is stopped before its replacement runs.
    StopAbsent,
    /// An update replaces one more task at a time than it may.
    OneMoreInFlight,
    /// A rollback goes back to the spec that failed.
    RollBackNowhere,
    /// A service that is removed leaves its tasks alone.
    ForgetServices,
    /// A job has one more task at a time than it may.
    OneMoreOfJob,
    /// A task is restarted against its restart policy.
    RestartForever,
    /// Tasks are placed on any node.
    AssignAnywhere,
    /// Tasks are placed without counting what others have reserved.
    Overbook,
    /// A task whose volume is claimed is placed on another node.
    LeaveVolume,
    /// A successor starts without waiting for the pinned task before it.
    SecondWriter,
    /// A member of a set is stopped although the same plan stops another one.
    SecondMember,
    /// A port of the routing mesh is given to a second service.
    PortTwice,
    /// An assigned port changes whenever anything is allocated.
    PortWanders,
    /// A task is given an address that another one has.
    AddressTwice,
    /// The dispatcher sees uncommitted state.
    ShowSpeculation,
    /// A leader sends complete assignments without a read barrier.
    TrustOwnLeadership,
    /// A secret is sent to a node before a task there needs it.
    SecretEarly,
    /// Secrets are never removed from a node.
    SecretForever,
    /// A node is sent another node's task.
    TellOthers,
    /// Nodes that miss heartbeats are never marked as down.
    NeverDown,
    /// Agents are never notified of task removals.
    DropRemovals,
    /// An agent accepts assignments of streams and sessions that it replaced.
    OldGeneration,
    /// An agent that lost its database ignores existing containers.
    ForgetRemains,
    /// Reports count as delivered when they are sent.
    ForgetReports,
    /// An agent stops its tasks when it loses its manager.
    StopWhenAlone,
    /// A container is reported as stopped when the signal is sent.
    LieAboutStop,
    /// A restarted agent forgets task statuses, and starts finished tasks again.
    StartAgain,
    /// Rotated join tokens stay valid.
    AnyToken,
    /// A renewed certificate keeps the previous role.
    OldRole,
    /// The authorization layer accepts removed nodes.
    ForgetRemoved,
    /// A worker may forward calls under another identity.
    BelieveAnybody,
    /// The feature level is raised while a member is unreachable.
    RaisePastSilence,
    /// A manager may join without supporting the feature level.
    AdmitAnyProgram,
    /// A manager that forced a new cluster is assumed to have the whole log.
    BelieveForced,
    /// A CA rotation does not wait for unreachable nodes.
    RotatePastAbsent,
    /// A CA rotation ends before every node trusts the new root.
    NeverSettle,
    /// A second CA rotation drops the first one's cross-signed certificate.
    OneBridge,
    /// A node reports a certificate and a root that it failed to store.
    ReportUnstored,
    /// A locked manager starts without its keys.
    StartLocked,
    /// Old data keys are deleted before all data is re-encrypted.
    DropKeyEarly,
    /// A manager that is catching up reverts to an older unlock key.
    FollowOldTables,
    /// Rotating the unlock key does not rotate the data key.
    KeepDataKey,
    /// A backup includes uncommitted writes.
    BackUpHead,
    /// A restore asks only the backup's first manager whether the cluster is running.
    AskOneManager,
    /// Nodes stop their tasks when the cluster is restored.
    ForgetOnRestore,
    /// Nodes do not store the generations of their copies.
    ForgetGenerations,
    /// The rollback of a release forgets one of its services.
    HalfRollback,
    /// A new image starts without waiting for the snapshot of its data.
    StartBeforeSnapshot,
    /// A rollback replaces data without stopping the services.
    RestoreWhileRunning,
    /// A floating address returns to a former holder.
    FailBack,
    /// A floating address stays on a holder that is no longer eligible.
    KeepDeadHolder,
    /// Nodes never remove a floating address.
    ForgetAddress,
    /// The reboot queue does not notice that another node is down.
    RebootBlindly,
    /// The leader deletes the addresses of a DNS name before it writes the new ones.
    DeleteRecordsFirst,
    /// The leader replaces foreign DNS records without an adoption.
    AdoptEveryName,
    /// A standby that has disconnected without force counts as current.
    PromoteOutdated,
    /// A standby whose disk was attached again counts as current.
    PromoteConsistent,
    /// A deposed primary is unfrozen before its containers are killed.
    UnfreezeFirst,
    /// A copy on an older disk gets only the blocks that DRBD has marked.
    TrustBitmap,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bug_says_what_is_wrong_in_one_sentence() {
        for bug in BUGS {
            let text = bug.text();
            assert!(text.ends_with('.') && !text.starts_with(' '), "{bug:?}: {text:?}");
        }
    }
}
