//! The snapshots that stay whatever their dates, because the history of the data needs them.

use types::backup::Snapshot;
use types::data_history::Standing;
use types::snapshot_choice::choose;

use crate::timeline::{Step, Timeline};

/// Returns the IDs of the snapshots that the retention must not delete after the backup `new`.
/// `before` is the timeline without that backup.
pub(crate) fn spared(before: &Timeline, new: &Step) -> Vec<String> {
    let mut after = before.clone();
    after.push(new.clone());
    let all = after.snapshots();

    // A user who has just restored one snapshot may want to try another, and the backup after a
    // restore comes early. In a contest, some snapshots are another cluster's.
    let spares_all = before.ends_with_return() || after.is_contested();
    let for_recovery = choose(all.clone(), "", &new.snapshot.origin).ok().map(|chosen| chosen.id);
    let is_needed = |snapshot: &Snapshot| {
        spares_all
            || snapshot.id == new.snapshot.id
            || for_recovery.as_ref() == Some(&snapshot.id)
            // Data that has gone backwards displaces only its own backups.
            || (new.is_doubted && snapshot.standing != Standing::Doubted)
    };

    // Every policy keeps the snapshot with the latest date, and all of those taken on demand.
    let is_at_risk = |snapshot: &Snapshot| {
        let is_as_late = |other: &Snapshot| other.id != snapshot.id && other.time >= snapshot.time;
        snapshot.is_scheduled && all.iter().any(is_as_late)
    };

    let spared = all.iter().filter(|snapshot| is_needed(snapshot) && is_at_risk(snapshot));
    spared.map(|snapshot| snapshot.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use types::data_history::Position;

    use super::*;
    use crate::timeline::tests::{backup, dated, doubted, order, return_to};

    fn spared_after(earlier: &[Step], new: &Step) -> Vec<String> {
        let order = order(new.snapshot.position.generation);
        spared(&Timeline::new(earlier.to_vec(), &order), new)
    }

    #[test]
    fn an_ordinary_history_is_left_to_the_policy() {
        assert!(spared_after(&[backup(1, 10)], &backup(1, 20)).is_empty());
    }

    #[test]
    fn the_last_backup_stays_although_an_earlier_one_has_a_later_date() {
        assert_eq!(spared_after(&[dated(backup(1, 10), 999)], &backup(1, 20)), ["b20"]);
    }

    #[test]
    fn the_backups_from_before_a_setback_stay_until_it_is_accepted() {
        let earlier = [backup(1, 10), backup(1, 20), doubted(1, 30)];
        assert_eq!(spared_after(&earlier, &doubted(1, 40)), ["b10", "b20"]);
        assert!(spared_after(&earlier, &backup(2, 40)).is_empty());
    }

    #[test]
    fn the_backup_after_a_restore_displaces_none() {
        let earlier = [backup(1, 10), backup(1, 20), return_to("b10", 2, 30)];
        assert_eq!(spared_after(&earlier, &backup(2, 40)), ["b10", "b20"]);
    }

    #[test]
    fn the_backup_after_a_restore_from_another_target_displaces_none() {
        let mut order = order(2);
        let known = order.history.as_mut().unwrap();
        known.restored_snapshot = "elsewhere".to_owned();
        known.restored_at = Some(Position { generation: 2, number: 30 }.into());

        let mut timeline = Timeline::new(vec![backup(1, 10), backup(1, 20)], &order);
        assert_eq!(spared(&timeline, &backup(2, 40)), ["b10", "b20"]);

        timeline.push(backup(2, 40));
        assert!(spared(&timeline, &backup(2, 50)).is_empty());
    }

    #[test]
    fn no_backup_is_deleted_while_two_clusters_continue_the_data() {
        let earlier = [backup(1, 10), backup(2, 20)];
        assert_eq!(spared_after(&earlier, &backup(1, 30)), ["b10", "b20"]);
    }
}
