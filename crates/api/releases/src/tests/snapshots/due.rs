//! A snapshot that is due is required, unless a backup or the user's consent takes its place.

use types::backup::Method;
use types::operation::{OperationKind, OperationOutcome};
use types::{Meta, OperationId};

use super::*;

fn postgres(version: u32) -> ServiceSpec {
    with_volume(spec("db", &format!("postgres:{version}")), "data")
}

impl Shop {
    fn start_without_consent(&mut self, spec: ServiceSpec) -> Result<pb::Release> {
        let request = pb::StartReleaseRequest { accepts_harms: false, ..self.request(&[spec]) };
        self.send(&ADMIN, &request)
    }

    fn record_backup(&mut self, phase: Phase) {
        let backup = Operation {
            id: OperationId::MIN,
            meta: Meta::default(),
            volume: "shop_data".to_owned(),
            slot: 1,
            node: NodeId::MIN,
            target: "disk".to_owned(),
            work: OperationKind::Backup { method: Method::Live, retention: None },
            phase,
            outcome: OperationOutcome::default(),
        };
        self.0.act(Action::Create(backup.into())).unwrap();
    }
}

#[test]
fn an_upgrade_whose_snapshot_fails_leaves_the_data_to_the_old_image() {
    for phase in [Phase::Assigned, Phase::Running] {
        let mut shop = Shop::with_data(&[db(1)]);
        shop.start_without_consent(db(2)).unwrap();

        let release = shop.finish_work(|operation| operation.phase == phase);

        assert!(release.failure.contains("its required snapshot has failed"), "{release:?}");
        assert!(release.notes.concat().contains("or add --accept"), "{release:?}");
        assert_eq!(shop.image("db"), "db:1");
        assert_eq!(shop.writers_of_data(), ["db:1"]);
    }
}

#[test]
fn accepting_harm_waives_only_a_snapshot_whose_failure_the_user_has_seen() {
    let mut shop = Shop::with_data(&[db(1)]);

    for expected in ["db:1", "db:2"] {
        shop.start(&[db(2)]);
        shop.finish_work(|_| true);
        assert_eq!(shop.image("db"), expected);
    }

    shop.start(&[db(3)]);
    shop.finish_work(|_| true);
    assert_eq!(shop.image("db"), "db:2", "the consent was for the upgrade before");
}

#[test]
fn an_upgrade_with_its_snapshot_needs_no_consent_and_can_be_undone() {
    let mut shop = Shop::with_data(&[postgres(16)]);
    shop.start_without_consent(postgres(17)).unwrap();

    assert_eq!(shop.finish_work(|_| false).outcome, "deployed");

    shop.undo(0);
    assert_eq!(shop.image("db"), "postgres:16");
}

#[test]
fn only_a_backup_that_has_succeeded_takes_the_place_of_the_snapshot() {
    for (phase, image) in [(Phase::Done, "db:2"), (Phase::Failed, "db:1")] {
        let mut shop = Shop::with_data(&[db(1)]);
        shop.record_backup(phase);
        shop.start_without_consent(db(2)).unwrap();

        shop.finish_work(|_| true);

        assert_eq!(shop.image("db"), image);
    }
}

#[test]
fn a_backup_from_before_the_last_upgrade_does_not_stand_for_the_next() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.record_backup(Phase::Done);
    shop.upgrade_to(&[db(2)]);
    shop.start_without_consent(db(3)).unwrap();

    shop.finish_work(|_| true);

    assert_eq!(shop.image("db"), "db:2");
}

#[test]
fn an_update_by_hand_waits_for_a_failed_snapshot_until_snapshots_are_turned_off() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.update_by_hand("db", db(2));
    shop.finish_work(|_| true);
    assert_eq!(shop.active_images(), ["db:1"]);

    shop.update_by_hand("db", with_key(db(2), false));

    shop.finish_work(|_| true);
    assert_eq!(shop.image("db"), "db:2");
}

#[test]
fn a_database_for_which_no_snapshot_can_begin_needs_a_backup_or_consent() {
    let mut shop = Shop::with_data(&[postgres(16)]);
    shop.remove_by_hand("db");
    shop.0.run(30 * SECOND).unwrap();

    let refused = shop.start_without_consent(postgres(17)).unwrap_err().to_string();
    assert!(refused.contains("may convert the only copy"), "{refused}");

    shop.record_backup(Phase::Done);
    shop.start_without_consent(postgres(17)).unwrap();
}
