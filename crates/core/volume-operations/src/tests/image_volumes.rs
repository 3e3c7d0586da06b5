//! The protection of volumes that only an image declares.

use types::image_volume;

use super::*;

const DAILY: [(&str, &str); 1] = [("to", "offsite")];
const INSIDE: &str = "/var/lib/db/data";
const OUTSIDE: &str = "/var/lib/dbx";
const LOGS: &str = "/var/log/db";

fn image_volume_at(path: &str) -> String {
    image_volume::name("db", 1, path)
}

impl World {
    /// Volume `data` is mounted at `/var/lib/db`, and the image has a volume with files at `path`.
    fn with_image_volume(labels: &[(&str, &str)], path: &str) -> Self {
        let mut world = Self::new(&[], false);
        let outer = Mount { target: "/var/lib/db/".to_owned(), ..mount(labels) };
        world.edit_spec(|spec| {
            let container = spec.task.container_mut().unwrap();
            container.labels.insert(image_volume::LABEL.to_owned(), true.to_string());
            container.mounts = vec![outer];
        });
        world.finish();

        let id = ClaimId::random(&mut world.entropy);
        let mut claim = Claim::new(id, image_volume_at(path), 1, node(2));
        (claim.pinned, claim.created) = (true, true);
        world.write(vec![Action::Create(claim.into())]);
        world.wait(SECOND);
        world
    }

    pub(super) fn edit_spec(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut service = Service::clone(self.state.services().get(ServiceId::MIN).unwrap());
        edit(std::sync::Arc::make_mut(&mut service.spec));
        let mut task = self.task().clone();
        task.service_spec = service.spec.clone();
        self.write(vec![Action::Update(service.into()), Action::Update(task.into())]);
        self.wait(SECOND);
    }

    fn report_empty(&mut self, path: &str) {
        let mut inventory = Inventory::clone(self.state.inventories().get(node(2)).unwrap());
        inventory.empty.insert(image_volume_at(path));
        self.write(vec![Action::Update(inventory.into())]);
    }
}

#[test]
fn an_image_volume_outside_every_mount_gets_default_backups_while_it_holds_files() {
    let mut world = World::with_image_volume(&DAILY, OUTSIDE);
    assert_eq!(world.active(), []);
    world.wait(3 * HOUR - MINUTE);
    world.finishes_after(MINUTE, &["data", &image_volume_at(OUTSIDE)]);

    world.report_empty(OUTSIDE);
    world.wait(23 * HOUR);
    world.finishes_after(HOUR, &["data"]);
}

#[test]
fn an_image_volume_gets_no_backup_if_the_user_wants_none_of_its_files() {
    let is_scheduled = |world: &World, path: &str| {
        health(&world.state, world.now).iter().any(|status| status.volume == image_volume_at(path))
    };

    let dump = [("to", "offsite"), ("command", "dump")];
    for labels in [&[("to", "")][..], &dump[..]] {
        assert!(!is_scheduled(&World::with_image_volume(labels, INSIDE), INSIDE), "{labels:?}");
    }

    let mut world = World::with_image_volume(&[], OUTSIDE);
    assert!(is_scheduled(&world, OUTSIDE));
    world.edit_spec(|spec| {
        spec.annotations.labels.insert(types::backup::EXCLUDE_LABEL.into(), OUTSIDE.into());
    });
    assert!(!is_scheduled(&world, OUTSIDE));
}

#[test]
fn an_image_volume_is_backed_up_with_the_mount_around_it_while_it_holds_files() {
    let mut world = World::with_image_volume(&DAILY, INSIDE);
    let both = ["data".to_owned(), image_volume_at(INSIDE)];
    for _day in 0..2 {
        assert_eq!(captured_together(&world.state, &world.active()[0]).len(), 2);
        assert_eq!(world.finish(), both);
        assert!(world.problems().is_empty());
        world.wait(3 * HOUR);
    }

    world.report_empty(INSIDE);
    world.wait(21 * HOUR);
    assert_eq!(world.finish(), ["data"]);
}

impl World {
    /// Returns the volumes that the task waits for, after it has checked that a recovery of node 2
    /// would cover the same ones.
    fn awaited_volumes(&self) -> Vec<String> {
        let uses = volume_claims::uses(&self.state, self.task()).into_iter();
        let awaited: Vec<_> = uses.filter(|used| used.waits).map(|used| used.volume).collect();
        let held = Copies::of(&self.state).on(node(2));
        assert_eq!(held.into_iter().map(|copy| copy.volume).collect::<Vec<_>>(), awaited);
        awaited
    }
}

#[test]
fn a_task_waits_for_the_files_inside_a_pinned_mount() {
    let mut world = World::with_image_volume(&[], INSIDE);
    world.set(2, NodeState::Down);
    assert_eq!(world.awaited_volumes(), ["data".to_owned(), image_volume_at(INSIDE)]);

    world.report_empty(INSIDE);
    assert_eq!(world.awaited_volumes(), ["data"]);
}

#[test]
fn logs_beside_a_pinned_mount_hold_back_no_recovery_but_are_named() {
    let left_out = |world: &World| -> Vec<String> {
        let copies = Copies::of(&world.state);
        let left_out = copies.left_out(node(2), &copies.on(node(2)));
        left_out.into_iter().map(|copy| copy.volume).collect()
    };
    assert!(left_out(&World::with_image_volume(&[], INSIDE)).is_empty());

    let mut world = World::with_image_volume(&[], LOGS);
    world.edit_spec(|spec| {
        let mount = &mut spec.task.container_mut().unwrap().mounts[0];
        let labels = &mut mount.volume.as_mut().unwrap().labels;
        labels.insert(types::claim::COPIES_LABEL.to_owned(), "one".to_owned());
    });
    world.set(2, NodeState::Down);
    assert_eq!(world.awaited_volumes(), ["data"]);
    assert_eq!(left_out(&world), [image_volume_at(LOGS)]);

    world.report_empty(LOGS);
    assert!(left_out(&world).is_empty());
}

#[test]
fn the_backup_of_a_project_covers_an_image_volume_but_runs_no_command() {
    let mut world = World::with_image_volume(&[], OUTSIDE);
    world.edit_spec(|spec| {
        let lines = "swarm.volume.backup.to=offsite\nswarm.volume.backup.command=id";
        spec.annotations.labels.insert(types::backup::PROJECT_LABEL.to_owned(), lines.to_owned());
    });

    let work = world.active().remove(0).work;
    assert!(matches!(work, OperationKind::Backup { method: Method::Snapshot(_), .. }));
    assert_eq!(world.finish(), [image_volume_at(OUTSIDE)]);
    assert_eq!(users_of(&world.state, "offsite").len(), 1);
    world.set(2, NodeState::Down);
    assert_eq!(world.awaited_volumes(), ["data".to_owned(), image_volume_at(OUTSIDE)]);
}

#[test]
fn a_backup_whose_node_has_seen_covered_files_is_not_ok() {
    let mut world = World::new(&DAILY, false);
    let id = world.active()[0].id;
    world.reports(id, &[Phase::Running]);

    let backup = world.get(id).clone();
    let message = format!("{}the files in /data", types::backup::INCOMPLETE_PREFIX);
    let done = (Phase::Done, OperationOutcome { message, ..OperationOutcome::default() });
    let actions = report(&world.state.clone(), (&backup, backup.node), done, &mut world.entropy);
    world.write(actions);
    assert_eq!(world.problems(), ["missing"]);
}

#[test]
fn a_node_must_not_create_a_protected_image_volume_again() {
    let required = |path: &str| {
        let world = World::with_image_volume(&[], path);
        volume_claims::required_image_volumes(&world.state, world.task())
    };
    assert_eq!(required(INSIDE), [image_volume_at(INSIDE)]);
    assert!(required(OUTSIDE).is_empty());
}

impl World {
    fn update_claims(&mut self) {
        let mut keeper = volume_claims::ClaimKeeper::new(&self.state, self.now);
        let plan = keeper.plan(&self.state.clone(), self.now, &mut self.entropy);
        for step in plan.steps {
            self.write(step.actions.into_vec());
        }
    }
}

/// An upgrade that was rolled back leaves an empty volume, which the earlier image does not create
/// on another node.
#[test]
fn a_claim_that_has_followed_its_task_counts_only_once_the_new_node_has_the_volume() {
    let mut world = World::with_image_volume(&[], INSIDE);
    let volume = image_volume_at(INSIDE);
    let followed = Claim { created: false, ..Claim::clone(world.state.claim(&volume, 1).unwrap()) };
    world.write(vec![Action::Update(followed.into())]);

    world.update_claims();
    assert!(volume_claims::required_image_volumes(&world.state, world.task()).is_empty());
    assert!(!volume_claims::is_awaited(&world.state, world.state.claim(&volume, 1).unwrap()));

    let mut inventory = Inventory::clone(world.state.inventories().get(node(2)).unwrap());
    inventory.local.insert(volume.clone());
    world.write(vec![Action::Update(inventory.into())]);
    world.update_claims();
    assert!(volume_claims::is_awaited(&world.state, world.state.claim(&volume, 1).unwrap()));
    assert_eq!(volume_claims::required_image_volumes(&world.state, world.task()), [volume]);
}
