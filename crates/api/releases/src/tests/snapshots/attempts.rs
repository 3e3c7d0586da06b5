//! An undo after several attempts at one upgrade, each of which has a snapshot.

use super::*;

fn broken_db() -> ServiceSpec {
    with_volume(spec("db", "broken"), "data")
}

fn fail_without_rollback(shop: &mut Shop) {
    let mut request = shop.request(&[broken_db()]);
    request.policy.as_mut().unwrap().rolls_back = false;
    shop.send(&ADMIN, &request).unwrap();
    shop.finish_work(|_| false);
}

/// Returns the first attempt, after which the old image no longer starts.
fn fail_twice_on_damaged_data(shop: &mut Shop) -> pb::Release {
    shop.start(&[broken_db()]);
    shop.work_until_swapping();
    shop.0.agents.set_behaviour("db:1", Behaviour::Crashes);

    let first = shop.finish_work(|_| false);
    let second = shop.upgrade_to(&[broken_db()]);
    assert_eq!([&first.outcome, &second.outcome], ["failed", "failed"]);
    first
}

/// Returns a project in which release 4 has undone two failed attempts.
fn recovered_shop() -> Shop {
    let mut shop = Shop::with_data(&[db(1)]);
    fail_twice_on_damaged_data(&mut shop);

    shop.0.agents.set_behaviour("db:1", Behaviour::Runs);
    shop.undo(1);
    shop
}

#[test]
fn a_second_attempt_on_damaged_data_does_not_hide_the_good_snapshot() {
    let mut shop = Shop::with_data(&[db(1)]);
    let first = fail_twice_on_damaged_data(&mut shop);

    let undo = shop.undo_as(&ADMIN, 0).unwrap();
    let rollback = undo.release.unwrap();
    assert_eq!(rollback.restored_volumes[0].captured_at_ns, first.snapshots[0].captured_at_ns);
    let warnings = undo.warnings.concat();
    assert!(warnings.contains("from an earlier attempt than release 3"), "{warnings}");
}

#[test]
fn an_undo_passes_over_the_data_of_an_attempt_that_was_not_rolled_back() {
    let mut shop = Shop::with_data(&[db(1)]);
    fail_without_rollback(&mut shop);
    let first = shop.history().remove(0);
    assert_eq!(shop.upgrade_to(&[db(2)]).snapshots[0].images, ["broken:latest"]);

    let restored = shop.undo(1).restored_volumes;

    assert_eq!(restored[0].captured_at_ns, first.snapshots[0].captured_at_ns);
}

fn undo_with(shop: &mut Shop, number: u64, ids: &[&str]) -> Result<pb::RollbackReleaseResponse> {
    let request = pb::RollbackReleaseRequest {
        stack: "shop".to_owned(),
        number,
        with_data: true,
        accepts_harms: true,
        snapshots: ids.iter().map(|id| (*id).to_owned()).collect(),
        ..pb::RollbackReleaseRequest::default()
    };
    let caller = Caller { name: "bob".to_owned(), principal: ADMIN };
    shop.edit(&ADMIN, |draft, entropy| roll_back(draft, &request, &caller, entropy))
}

#[test]
fn the_user_can_choose_the_snapshot_of_another_attempt() {
    let mut shop = Shop::with_data(&[db(1)]);
    let first = shop.upgrade_to(&[broken_db()]).snapshots.remove(0);
    shop.upgrade_to(&[db(2)]);

    let rollback = undo_with(&mut shop, 1, &[&first.id[..12]]).unwrap().release.unwrap();

    assert_eq!(rollback.restored_volumes.len(), 1);
    assert_eq!(rollback.restored_volumes[0].captured_at_ns, first.captured_at_ns);
}

#[test]
fn a_chosen_snapshot_must_be_one_of_the_stack_from_after_the_target() {
    let mut shop = Shop::with_data(&[db(1)]);
    let first = shop.upgrade_to(&[db(2)]).snapshots.remove(0).id;
    let second = shop.upgrade_to(&[db(3)]).snapshots.remove(0).id;

    for (number, ids, expected) in [
        (1, vec!["-"], "has no snapshot -"),
        (1, vec![""], "several snapshots begin with"),
        (1, vec![first.as_str(), second.as_str()], "name only one snapshot"),
        (2, vec![first.as_str()], "is from before release 2"),
    ] {
        let error = undo_with(&mut shop, number, &ids).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    let warnings = undo_with(&mut shop, 1, &[second.as_str()]).unwrap().warnings.concat();
    assert!(warnings.contains("last written by db:2, which release 1 does not run"), "{warnings}");
}

#[test]
fn an_undo_does_not_name_an_attempt_that_was_rolled_back() {
    let mut shop = Shop::with_data(&[db(1)]);
    assert_eq!(shop.upgrade_to(&[broken_db()]).outcome, "rolled back");
    shop.upgrade_to(&[db(2)]);

    assert_eq!(shop.undo_as(&ADMIN, 1).unwrap().warnings.concat(), "");
}

#[test]
fn an_undo_does_not_name_an_attempt_that_was_undone_with_its_data() {
    let mut shop = Shop::with_data(&[db(1)]);
    fail_without_rollback(&mut shop);
    shop.undo(1);
    shop.upgrade_to(&[db(2)]);

    assert_eq!(shop.undo_as(&ADMIN, 1).unwrap().warnings.concat(), "");
}

#[test]
fn an_undo_of_two_upgrades_does_not_take_the_second_for_another_attempt() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.upgrade_to(&[db(2)]);
    shop.upgrade_to(&[db(3)]);

    assert_eq!(shop.undo_as(&ADMIN, 1).unwrap().warnings.concat(), "");
}

#[test]
fn a_repeated_undo_does_not_restore_the_damaged_data_of_the_second_attempt() {
    recovered_shop().assert_undo_refused(1, "was already undone");
}

#[test]
fn a_repeated_undo_does_not_restore_the_older_data_of_the_first_attempt() {
    let mut shop = Shop::with_data(&[db(1)]);
    assert_eq!(shop.upgrade_to(&[broken_db()]).outcome, "rolled back");

    fail_without_rollback(&mut shop);
    shop.undo(1);

    shop.assert_undo_refused(1, "was already undone");
}

#[test]
fn a_deploy_after_an_undo_is_not_reported_as_undone() {
    let mut shop = recovered_shop();
    shop.upgrade_to(&[spec("web", "web:1")]);

    shop.assert_undo_refused(1, "name the release before the upgrade");
}

#[test]
fn an_upgrade_after_an_undo_is_undone_without_a_warning_about_the_discarded_attempts() {
    let mut shop = recovered_shop();
    let upgrade = shop.upgrade_to(&[db(2)]);

    let undo = shop.undo_as(&ADMIN, 1).unwrap();

    assert_eq!(undo.warnings.concat(), "");
    let rollback = undo.release.unwrap();
    assert_eq!(rollback.restored_volumes[0].captured_at_ns, upgrade.snapshots[0].captured_at_ns);
}

#[test]
fn an_undo_of_two_upgrades_leaves_the_snapshot_of_the_version_between_them() {
    // Seven more releases remove the first from the history.
    for later_releases in [0, 7] {
        let mut shop = Shop::with_data(&[db(1), spec("web", "web:0")]);
        shop.upgrade_to(&[db(2)]);
        let second = shop.upgrade_to(&[db(3)]);
        shop.undo(1);
        for version in 1..=later_releases {
            shop.upgrade_to(&[spec("web", &format!("web:{version}"))]);
        }

        let restored = shop.undo(2).restored_volumes;

        assert_eq!(restored[0].captured_at_ns, second.snapshots[0].captured_at_ns);
    }
}
