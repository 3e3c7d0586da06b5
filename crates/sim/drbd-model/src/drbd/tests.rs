//! The behavior that was measured on Linux 6.1, or read in its source.

use types::NodeId;

use super::{Block, Disk, Drbd, Link, Outcome, State};

const BLOCK: Block = Block { directory: 1, number: 1 };

fn state(drbd: &Drbd) -> State {
    drbd.state().unwrap()
}

/// Delivers messages until none is left, and lets a side notice when the other has closed.
fn talk(a: &mut Drbd, b: &mut Drbd) {
    for _ in 0..100 {
        if a.session() == b.session() {
            a.transmit(b, usize::MAX);
            b.transmit(a, usize::MAX);
        }
        let is_dead = a.session() != b.session();
        for drbd in [&mut *a, &mut *b] {
            if is_dead && drbd.session().is_some() && !drbd.has_input() {
                drbd.close(Link::Waiting);
            }
            drbd.receive();
            drbd.run();
        }
    }
}

fn connect(a: &mut Drbd, b: &mut Drbd, discards: bool) {
    a.disconnect();
    b.disconnect();
    a.connect(NodeId::MAX, false).unwrap();
    b.connect(NodeId::MIN, discards).unwrap();
    a.greet(1, true);
    b.greet(1, false);
    talk(a, b);
}

/// Returns a primary and its standby.
fn pair() -> (Drbd, Drbd) {
    let [mut a, mut b] = [1, 2].map(|seed| {
        let mut drbd = Drbd::new(seed);
        drbd.store.size = 1;
        drbd.attach().unwrap();
        drbd
    });
    connect(&mut a, &mut b, false);
    a.initialize().unwrap();
    a.promote(false, true).unwrap();
    talk(&mut a, &mut b);
    assert!(state(&a).is_in_sync() && state(&b).is_in_sync());
    (a, b)
}

fn write(drbd: &mut Drbd) {
    drbd.submit(1, vec![(BLOCK, true)]);
}

fn has_acknowledged(drbd: &Drbd) -> bool {
    drbd.completed.iter().any(|done| done.1 != Outcome::Failed)
}

fn reboot(drbd: &mut Drbd) {
    drbd.cut_power();
    drbd.attach().unwrap();
}

/// Returns a frozen primary with a write that its standby lacks.
fn frozen_pair() -> (Drbd, Drbd) {
    let (mut a, mut b) = pair();
    b.disconnect();
    write(&mut a);
    talk(&mut a, &mut b);
    assert!(state(&a).is_frozen() && !has_acknowledged(&a));
    (a, b)
}

#[test]
fn acknowledges_a_write_once_both_disks_have_it() {
    let (mut a, mut b) = pair();
    write(&mut a);
    assert!(!has_acknowledged(&a));
    talk(&mut a, &mut b);
    assert!(has_acknowledged(&a) && b.store.content.contains(&BLOCK));
}

#[test]
fn continues_with_the_permit_and_stays_current_after_a_reboot() {
    let (mut a, _) = frozen_pair();
    a.permits.write = true;
    a.run();
    assert!(has_acknowledged(&a) && !state(&a).is_frozen());
    reboot(&mut a);
    assert_eq!(state(&a).disk, Disk::UpToDate);
}

#[test]
fn sends_pending_writes_again_after_a_reconnection() {
    let (mut a, mut b) = frozen_pair();
    connect(&mut a, &mut b, false);
    assert!(has_acknowledged(&a) && b.store.content.contains(&BLOCK));
}

#[test]
fn continues_without_a_permit_after_a_plain_disconnect() {
    let (mut a, mut b) = pair();
    b.disconnect_politely(&mut a).unwrap();
    write(&mut a);
    assert!(has_acknowledged(&a));
    b.permits.write = true;
    assert_eq!(state(&b).disk, Disk::Outdated);
    assert!(b.promote(false, false).is_err());
}

#[test]
fn promotes_a_stale_copy_that_is_attached_again() {
    let (mut a, mut b) = pair();
    b.is_broken = true;
    write(&mut a);
    talk(&mut a, &mut b);
    assert!(has_acknowledged(&a) && !b.store.content.contains(&BLOCK));
    b.is_broken = false;
    b.disconnect();
    b.attach().unwrap();
    assert_eq!(state(&b).disk, Disk::Consistent);
    assert!(b.promote(false, false).is_err());
    b.permits.write = true;
    assert_eq!(b.promote(false, false), Ok(()));
}

#[test]
fn acknowledges_a_write_that_the_peer_lacks_when_it_is_resumed() {
    let (mut a, _) = frozen_pair();
    a.resume();
    assert!(has_acknowledged(&a));
}

#[test]
fn lets_a_rebooted_standby_thaw_the_primary_and_become_current() {
    let (mut a, mut b) = frozen_pair();
    reboot(&mut b);
    connect(&mut a, &mut b, false);
    assert!(has_acknowledged(&a) && !b.store.content.contains(&BLOCK));
    assert_eq!(state(&b).disk, Disk::UpToDate);
}

#[test]
fn calls_any_usable_copy_current_beside_a_peer_without_a_disk() {
    let (mut a, mut b) = pair();
    reboot(&mut a);
    reboot(&mut b);
    a.detach();
    connect(&mut a, &mut b, false);
    assert_eq!(state(&b).disk, Disk::UpToDate);
}

#[test]
fn overwrites_a_copy_only_with_the_permit() {
    let (mut a, mut b) = frozen_pair();
    reboot(&mut a);
    connect(&mut a, &mut b, false);
    assert_eq!(state(&b).link, Link::StandAlone);
    assert_eq!(state(&b).disk, Disk::Outdated);
    assert_eq!(state(&a).peer_disk, Disk::Inconsistent);
    b.permits.resync = true;
    connect(&mut a, &mut b, false);
    assert!(state(&a).is_in_sync() && state(&b).is_in_sync() && !b.permits.resync);
    assert!(b.store.content.contains(&BLOCK));
    assert_eq!(a.store.generations, b.store.generations);
}

#[test]
fn resolves_a_split_brain_only_by_discarding() {
    let (mut a, mut b) = frozen_pair();
    a.resume();
    a.demote().unwrap();
    b.permits.write = true;
    b.promote(false, false).unwrap();
    a.permits.resync = true;
    connect(&mut b, &mut a, false);
    assert!(a.marks.contains(&"split brain"));
    connect(&mut b, &mut a, true);
    assert!(state(&a).is_in_sync() && !a.store.content.contains(&BLOCK));
}
