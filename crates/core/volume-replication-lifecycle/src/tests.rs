//! The rules of single steps. `drbd-model` runs whole sequences of them under faults.

use std::collections::BTreeSet;
use std::time::Duration;

use types::id::ReplicationGroupId;
use types::replication::DiskState::{
    Consistent, Diskless, Inconsistent, Outdated, Unknown, UpToDate,
};
use types::replication::GroupPhase::{
    Alone, Confirming, Creating, Deleting, Fencing, Isolating, Paired, Switching, Syncing,
};
use types::replication::LinkState::{Connected, Connecting, Resyncing, StandAlone};
use types::replication::{LinkState, Member};

use super::*;

const PRIMARY: NodeId = NodeId::MIN;
const STANDBY: NodeId = NodeId::MAX;
const SIZE: u64 = 64;
const TERM: u64 = 10;

const PHASES: [GroupPhase; 9] =
    [Creating, Paired, Switching, Fencing, Isolating, Alone, Syncing, Confirming, Deleting];
const DISKS: [DiskState; 5] = [Diskless, Inconsistent, Outdated, Consistent, UpToDate];

fn data() -> String {
    "data".to_owned()
}

fn order_with(phase: GroupPhase, stage: MemberStage) -> Order {
    let spec = GroupSpec {
        term: TERM,
        index: 0,
        phase,
        primary: PRIMARY,
        standby: Some(STANDBY),
        size: SIZE,
        usable_size: SIZE,
        reset_term: 0,
        is_forced: false,
        is_verifying: false,
        volumes: [(data(), Member { size: SIZE, stage, grows: false })].into(),
    };
    Order {
        id: ReplicationGroupId::MIN,
        spec,
        secret: <_>::default(),
        is_obsolete: phase == Deleting,
        known_sequence: 0,
        must_invalidate: false,
    }
}

fn order(phase: GroupPhase) -> Order {
    order_with(phase, MemberStage::Active)
}

/// A copy whose device does not have the primary role.
fn secondary(link: LinkState, disk: DiskState, peer_disk: DiskState) -> Observed {
    Observed {
        record: Record { size: SIZE, created_term: 1, file_system_size: SIZE, ..Record::default() },
        device: Some(Device {
            is_primary: false,
            link,
            disk,
            peer_disk,
            is_frozen: false,
            percent: 0,
        }),
        device_size: SIZE,
        guarded: [data()].into(),
        ..Observed::default()
    }
}

/// A copy that is mounted and bound.
fn serving(link: LinkState, disk: DiskState, peer_disk: DiskState) -> Observed {
    let mut seen = secondary(link, disk, peer_disk);
    device(&mut seen).is_primary = true;
    (seen.is_mounted, seen.bound) = (true, [data()].into());
    seen
}

fn device(seen: &mut Observed) -> &mut Device {
    seen.device.as_mut().unwrap()
}

fn steps(order: &Order, node: NodeId, seen: &Observed) -> (Option<Control>, Option<Work>) {
    (control(order, node, seen), work(order, node, seen))
}

/// Every combination of a phase, a node and the state of its disk.
fn situations() -> impl Iterator<Item = (GroupPhase, NodeId, DiskState)> {
    let nodes = |phase| [PRIMARY, STANDBY].map(|node| (phase, node));
    let disks = |(phase, node)| DISKS.map(|disk| (phase, node, disk));
    PHASES.into_iter().flat_map(nodes).flat_map(disks)
}

#[test]
fn leaves_a_healthy_pair_alone() {
    let primary = serving(Connected, UpToDate, UpToDate);
    let standby = secondary(Connected, UpToDate, UpToDate);
    assert_eq!(steps(&order(Paired), PRIMARY, &primary), (None, None));
    assert_eq!(steps(&order(Paired), STANDBY, &standby), (None, None));
}

#[test]
fn a_damaged_file_system_is_closed_to_tasks_and_mounted_again() {
    for phase in [Paired, Syncing] {
        let order = order(phase);
        let mut seen = Observed { is_damaged: true, ..serving(Connected, UpToDate, UpToDate) };
        let reported = report(&order.spec, &seen, String::new());
        assert!(reported.is_damaged && reported.finished.is_empty());
        assert_eq!(steps(&order, PRIMARY, &seen), (None, Some(Work::Unmount)));

        device(&mut seen).is_frozen = true;
        assert_eq!(work(&order, PRIMARY, &seen), None);

        device(&mut seen).is_frozen = false;
        seen.is_mounted = false;
        seen.bound.clear();
        assert_eq!(steps(&order, PRIMARY, &seen), (None, Some(Work::Mount)));
    }
}

#[test]
fn admits_only_newer_terms() {
    let (order, mut stored) = (order(Paired), order(Alone).spec);
    let store = Admission::Store { grants_resync: false };
    assert_eq!(admit(None, &order, PRIMARY), store);
    assert_eq!(admit(Some(&order.spec), &order, PRIMARY), Admission::Known);
    for (term, expected) in
        [(TERM - 1, store), (TERM, Admission::Ignore), (TERM + 1, Admission::Ignore)]
    {
        stored.term = term;
        assert_eq!(admit(Some(&stored), &order, PRIMARY), expected);
    }
}

#[test]
fn grants_the_resync_permit_only_to_the_pair_and_only_in_syncing() {
    let granted = Admission::Store { grants_resync: true };
    for (phase, node, _) in situations() {
        let is_granted = admit(None, &order(phase), node) == granted;
        assert_eq!(is_granted, phase == Syncing, "{phase:?}");
    }
    let mut without_standby = order(Syncing);
    without_standby.spec.standby = None;
    assert_ne!(admit(None, &without_standby, STANDBY), granted);
}

#[test]
fn permits_writes_only_on_the_disconnected_primary_in_alone() {
    for (phase, node, disk) in situations().filter(|(.., disk)| *disk != Diskless) {
        for link in [StandAlone, Connecting, Connected] {
            let step = control(&order(phase), node, &secondary(link, disk, Unknown));
            let is_due = (phase, node, link) == (Alone, PRIMARY, StandAlone);
            assert_eq!(step == Some(Control::PermitWrites), is_due, "{phase:?}");
        }
    }
}

#[test]
fn connects_a_copy_that_is_not_current_only_with_the_resync_permit() {
    for (phase, node, disk) in situations() {
        let is_fit = disk == UpToDate || (phase, disk) == (Creating, Inconsistent);
        let step = |link| control(&order(phase), node, &secondary(link, disk, Unknown));
        let connects = matches!(step(StandAlone), Some(Control::Connect { .. }));
        let keeps_waiting = step(Connecting) != Some(Control::Disconnect);
        let expected = is_fit && phase.is_connected();
        assert_eq!([connects, keeps_waiting], [expected; 2], "{phase:?} {disk:?}");
    }
    let mut seen = secondary(StandAlone, Consistent, Unknown);
    seen.has_resync_permit = true;
    for (node, discards_changes) in [(PRIMARY, false), (STANDBY, true)] {
        let step = control(&order(Syncing), node, &seen);
        assert_eq!(step, Some(Control::Connect { discards_changes }));
    }
}

#[test]
fn lets_a_resync_run_and_revokes_an_unused_permit_after_it() {
    let running = secondary(Resyncing, Inconsistent, UpToDate);
    assert_eq!(control(&order(Syncing), STANDBY, &running), None);
    let mut ended = secondary(Connected, UpToDate, UpToDate);
    ended.has_resync_permit = true;
    let step = control(&order(Syncing), STANDBY, &ended);
    assert_eq!(step, Some(Control::RevokeResync));
}

#[test]
fn promotes_an_outdated_copy_only_by_force() {
    let (mut order, mut seen) = (order(Alone), secondary(StandAlone, Outdated, Unknown));
    seen.has_write_permit = true;
    assert_eq!(control(&order, PRIMARY, &seen), None);
    order.spec.is_forced = true;
    let forced = Control::Promote { is_forced: true };
    assert_eq!(control(&order, PRIMARY, &seen), Some(forced));
    device(&mut seen).disk = Inconsistent;
    assert_eq!(control(&order, PRIMARY, &seen), None);
}

/// Follows a frozen primary until it has given up its role.
fn step_down(node: NodeId, disk: DiskState) {
    let (order, mut seen) = (order(Alone), serving(Connecting, disk, Unknown));
    let only = |step| (Some(step), None);
    device(&mut seen).is_frozen = true;
    assert_eq!(steps(&order, node, &seen), only(Control::Disconnect));
    device(&mut seen).link = StandAlone;
    assert_eq!(steps(&order, node, &seen), only(Control::KillUsers));
    seen.term.are_users_killed = true;
    assert_eq!(steps(&order, node, &seen), only(Control::Unfreeze));
    (device(&mut seen).is_frozen, device(&mut seen).disk) = (false, Diskless);
    assert_eq!(steps(&order, node, &seen), (None, Some(Work::Unmount)));
    (seen.is_mounted, seen.bound) = (false, BTreeSet::new());
    assert_eq!(steps(&order, node, &seen), only(Control::Demote));
    device(&mut seen).is_primary = false;
    assert_eq!(steps(&order, node, &seen), only(Control::Attach));
}

#[test]
fn kills_the_users_of_a_deposed_primary_before_it_unfreezes() {
    step_down(STANDBY, UpToDate);
}

#[test]
fn steps_down_to_attach_the_disk_of_a_primary_without_data() {
    step_down(PRIMARY, Diskless);
}

#[test]
fn serves_from_the_disk_of_the_standby_only_while_paired() {
    let seen = serving(Connected, Diskless, UpToDate);
    assert_eq!(steps(&order(Paired), PRIMARY, &seen), (None, None));
    let step = control(&order(Syncing), PRIMARY, &seen);
    assert_eq!(step, Some(Control::Disconnect));
}

#[test]
fn allocates_an_empty_copy_only_if_it_is_new_or_will_be_filled() {
    let seen = Observed { guarded: [data()].into(), ..Observed::default() };
    for (phase, node, _) in situations() {
        let allocates = work(&order(phase), node, &seen) == Some(Work::Allocate);
        let expected = phase == Creating || (phase, node) == (Syncing, STANDBY);
        assert_eq!(allocates, expected, "{phase:?}");
    }
}

#[test]
fn destroys_a_copy_only_if_it_is_obsolete_or_a_standby_that_starts_over() {
    let mut seen = secondary(StandAlone, UpToDate, Unknown);
    (seen.device, seen.guarded) = (None, BTreeSet::new());
    for (phase, node, _) in situations() {
        for reset_term in [0, TERM] {
            let mut order = order_with(phase, MemberStage::Joining);
            order.spec.reset_term = reset_term;
            let starts_over = (phase, node, reset_term) == (Syncing, STANDBY, TERM);
            let destroys = work(&order, node, &seen) == Some(Work::Destroy);
            assert_eq!(destroys, starts_over || phase == Deleting, "{phase:?}");
        }
    }
}

#[test]
fn installs_an_exported_volume_before_it_deletes_the_data() {
    let order = order_with(Paired, MemberStage::Exported);
    let mut seen = serving(Connected, UpToDate, UpToDate);
    assert_eq!(work(&order, PRIMARY, &seen), Some(Work::Install(data())));
    (seen.guarded, seen.bound) = Default::default();
    assert_eq!(work(&order, PRIMARY, &seen), Some(Work::Delete(data())));
}

#[test]
fn copies_a_volume_again_in_each_term() {
    use MemberStage::{Exported, Exporting, Importing, Removing};
    for (old, new, is_kept) in [
        (Importing, Importing, false),
        (Exporting, Exporting, false),
        (Exporting, Exported, false),
        (Exported, Exported, true),
        (Removing, Removing, true),
    ] {
        let mut record = Record { finished: [data()].into(), ..Record::default() };
        record.follow(Some(&order_with(Paired, old).spec), &order_with(Alone, new), PRIMARY);
        assert_eq!(record.finished.contains("data"), is_kept, "{old:?} {new:?}");
    }
}

#[test]
fn a_volume_is_copied_beside_its_tasks_once_there_is_space_and_stays_open_to_them() {
    let mut order = order_with(Paired, MemberStage::Precopying);
    let mut seen = serving(Connected, UpToDate, UpToDate);
    (seen.guarded, seen.bound) = (BTreeSet::new(), BTreeSet::new());
    assert_eq!(work(&order, PRIMARY, &seen), Some(Work::Precopy(data())));

    order.spec.size *= 2;
    assert_eq!(work(&order, PRIMARY, &seen), Some(Work::Allocate));
    order.spec.size = SIZE;

    seen.precopied.insert(data());
    assert_eq!(work(&order, PRIMARY, &seen), None);
    assert!(report(&order.spec, &seen, String::new()).finished.contains("data"));

    // Only an import after the end of the tasks counts as one.
    let order = order_with(Paired, MemberStage::Importing);
    assert_eq!(work(&order, PRIMARY, &seen), Some(Work::Import(data())));
    assert!(report(&order.spec, &seen, String::new()).finished.is_empty());
}

fn growing(stage: MemberStage) -> GroupSpec {
    let mut spec = order_with(Paired, stage).spec;
    spec.volumes.values_mut().for_each(|member| member.grows = true);
    spec
}

/// Returns the use and the rise that are reported after a measurement at a second.
fn measure(watch: &mut UseWatch, spec: &GroupSpec, second: u64, used: u64) -> (u64, u64) {
    watch.measure(spec, used, 0, Duration::from_secs(second));
    let Usage { used, rise, .. } = watch.usage(0);
    (used, rise)
}

#[test]
fn the_use_is_reported_in_steps_and_only_of_a_group_that_grows() {
    let mut watch = UseWatch::default();
    assert_eq!(measure(&mut watch, &order(Paired).spec, 0, 40), (0, 0));

    let spec = growing(MemberStage::Active);
    let reported = [40, 41, 42, 38, 0].map(|used| measure(&mut watch, &spec, 0, used).0);
    assert_eq!(reported, [40, 40, 42, 38, 0]);
}

#[test]
fn the_rise_is_that_of_the_last_ten_seconds_or_what_a_restore_announces() {
    let mut watch = UseWatch::default();
    let spec = growing(MemberStage::Active);

    let history = [(0, 10), (5, 20), (10, 30), (15, 30), (21, 30)];
    let rises = history.map(|(second, used)| measure(&mut watch, &spec, second, used).1);
    assert_eq!(rises, [0, 10, 20, 10, 0]);

    watch.measure(&spec, 30, 500, Duration::from_secs(22));
    assert_eq!(watch.usage(0).rise, 500);
}

#[test]
fn the_copy_of_a_conversion_is_no_rise() {
    let mut watch = UseWatch::default();
    for (second, used) in [(0, 10), (1, 30)] {
        assert_eq!(measure(&mut watch, &growing(MemberStage::Importing), second, used), (used, 0));
    }

    assert_eq!(measure(&mut watch, &growing(MemberStage::Active), 2, 40), (40, 0));
}

#[test]
fn a_forced_promotion_accepts_only_an_older_disk_that_is_already_known() {
    let stored = order(Alone).spec;
    let mut forced = order(Alone);
    (forced.spec.term, forced.spec.is_forced) = (TERM + 1, true);

    for (node, known_sequence, stays_restored) in
        [(PRIMARY, 50, false), (PRIMARY, 51, true), (STANDBY, 50, true)]
    {
        let mut record = Record { size: SIZE, sequence: 50, is_restored: true, ..<_>::default() };
        record.follow(Some(&stored), &Order { known_sequence, ..forced.clone() }, node);

        assert_eq!((record.is_restored, record.sequence), (stays_restored, known_sequence + 1));
    }
}

#[test]
fn a_restored_copy_is_never_attached_connected_or_promoted() {
    for (phase, node, disk) in situations() {
        let mut seen = secondary(StandAlone, disk, Outdated);
        (seen.record.is_restored, seen.has_resync_permit) = (true, true);
        assert_eq!(control(&order(phase), node, &seen), Some(Control::Down));
        assert!(!report(&order(phase).spec, &seen, String::new()).is_up_to_date());

        seen.device = None;
        assert_eq!(control(&order(phase), node, &seen), None);
    }
}

#[test]
fn the_sequence_number_rises_once_in_each_period_with_writes_and_at_the_end_of_a_resync() {
    let syncing = secondary(Resyncing, UpToDate, Inconsistent).device;
    let in_sync = secondary(Connected, UpToDate, UpToDate).device;
    let mut watch = WriteWatch::default();

    for (millis, phase, device, written, is_due) in [
        (500, Syncing, syncing, 1, false),
        (1_000, Syncing, syncing, 2, true),
        (2_000, Syncing, syncing, 2, false),
        (2_200, Syncing, in_sync, 2, true),
        (4_000, Paired, in_sync, 3, false),
        (5_000, Paired, in_sync, 3, true),
        (10_000, Paired, in_sync, 3, false),
    ] {
        let now = std::time::Duration::from_millis(millis);
        assert_eq!(watch.is_due(phase, device, written, now), is_due, "at {millis} ms");
    }
}
