//! Which nodes a host path without a claim selects.

use std::sync::Arc;

use types::Capability;

use super::*;

const MEDIA: &str = "/srv/media";
const READ_MEDIA: &str = "/srv/media,ro";

impl Pinning {
    /// Lets the first nodes say whether they have files at [`MEDIA`]. The others are yet to answer.
    fn answering(answers: &[bool]) -> Self {
        let mut world = Self::new();
        for number in 1..=3 {
            world.edit_node(number, |node| {
                let description = Arc::make_mut(node.description.get_or_insert_default());
                description.engine.plugins.push(Capability::PathReports);
            });
            world.report(number, &[], &[]);
        }
        for (number, has_files) in (1..).zip(answers) {
            world.answer(number, *has_files);
        }
        world
    }

    fn answer(&mut self, node: u128, has_files: bool) {
        self.edit_inventory(node, |inventory| inventory.paths = [(MEDIA.into(), has_files)].into());
    }
}

#[test]
fn a_path_selects_the_nodes_with_files_unless_all_or_none_have_some() {
    for (answers, expected) in [
        ([false, true, false], Some(nodes([2]))),
        ([true, false, true], Some(nodes([1, 3]))),
        ([true; 3], None),
        ([false; 3], None),
    ] {
        for mount in [READ_MEDIA, MEDIA] {
            let mut world = Pinning::answering(&answers);
            let player = world.service("player", 2, &[mount]);
            assert_eq!(world.required(player, 1), expected, "{mount}, {answers:?}");
        }
    }
}

#[test]
fn only_a_first_start_waits_for_the_answer_of_a_node_that_may_matter() {
    let mut world = Pinning::answering(&[false, false]);
    let player = world.service("player", 2, &[READ_MEDIA]);
    let unknown = VolumeConflict::UnknownPath { path: MEDIA.into(), node: Some(node(3)) };
    assert_eq!(world.binding(player, 1), Err(unknown));

    world.run(player, 1, 1);
    assert_eq!(world.required(player, 1), None);

    world.edit_node(3, |node| node.status.state = types::NodeState::Down);
    assert!(world.binding(player, 2).is_err(), "no other node has the files");

    world.answer(2, true);
    assert_eq!(world.required(player, 2), Some(nodes([2])));
}

#[test]
fn a_reader_waits_for_the_writer_and_prefers_its_copy_to_an_older_one() {
    let mut world = Pinning::answering(&[true, false, false]);
    let player = world.service("player", 1, &[READ_MEDIA]);
    let loader = world.service("loader", 1, &[MEDIA]);
    let pending = Task { desired_state: TaskState::Running, ..world.task(loader, 1) };
    world.create(pending);
    assert!(matches!(
        world.binding(player, 1),
        Err(VolumeConflict::UnknownPath { node: None, .. })
    ));

    world.add_claim(&host_path::volume_name(MEDIA), 1, 3);
    assert_eq!(world.required(player, 1), Some(nodes([3])));
}

#[test]
fn a_path_away_from_the_data_blocks_a_task_unless_it_has_run_without_the_files() {
    for (earlier, is_blocked) in [(&["config"][..], true), (&["config", READ_MEDIA], false)] {
        let mut world = Pinning::answering(&[false, true, false]);
        let player = world.service("player", 1, earlier);
        world.run(player, 1, 1);

        world.service("player", 1, &["config", READ_MEDIA]);
        let is_split = matches!(world.binding(player, 1), Err(VolumeConflict::Split(..)));
        assert_eq!(is_split, is_blocked, "{earlier:?}");
    }
}

#[test]
fn a_node_is_asked_only_about_lasting_paths_of_services_that_it_may_run() {
    let mut world = Pinning::answering(&[]);
    let mut player = spec("player", 1, &[READ_MEDIA, "/etc/localtime,ro", "/var/log/app,ro"]);
    player.task.placement.get_or_insert_default().constraints =
        vec![format!("node.id!={}", node(3))];
    world.deploy(player);
    world.deploy(ServiceSpec { mode: ServiceMode::Global, ..spec("agent", 1, &["/srv/a,ro"]) });

    assert_eq!(wanted_paths(&world.state, node(1)), [MEDIA].into());
    assert!(wanted_paths(&world.state, node(3)).is_empty());
}
