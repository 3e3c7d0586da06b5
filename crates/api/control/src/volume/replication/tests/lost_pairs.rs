//! The recovery of a replicated volume whose two nodes were lost together with the cluster.

use super::*;
use crate::node_loss::recover;

fn planned_volumes(world: &World, primary: NodeId, includes_lost_pairs: bool) -> usize {
    let request =
        pb::RecoveryRequest { node_id: primary.to_string(), includes_lost_pairs, ..<_>::default() };
    let plan = recover::plan(&world.state, &request).unwrap();
    plan.groups.iter().map(|group| group.volumes.len()).sum()
}

#[test]
fn a_replicated_volume_is_recovered_only_if_both_nodes_are_missing_since_a_restore() {
    let mut world = running(&["data=1G"]);
    let (primary, standby) = world.pair("data");
    let mut restored = running(&["data=1G"]);
    restored.edit(|draft, _| volume::generations::begin_epoch(draft)).unwrap();

    for world in [&mut world, &mut restored] {
        world.change(primary, |node| node.status.state = NodeState::Down);
        assert_eq!(planned_volumes(world, primary, true), 0, "the standby is up");
        world.change(standby, |node| node.status.state = NodeState::Down);
        assert_eq!(planned_volumes(world, primary, false), 0);
    }

    assert_eq!(planned_volumes(&world, primary, true), 0);
    assert_eq!(planned_volumes(&restored, primary, true), 1);
}
