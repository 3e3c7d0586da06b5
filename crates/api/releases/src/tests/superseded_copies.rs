//! A node returns with a copy that a backup has replaced.

use types::Claim;
use types::claim::AbandonedCopy;
use types::generation::CopyRecord;

use super::*;

const RETURNED: NodeId = NodeId::MAX;

/// Returns the problems of a volume that was restored from a backup of the time 1000.
fn problems_after_write_at(time_ns: u64) -> Vec<String> {
    let mut shop = Shop::new();
    shop.deploy(&[with_volume(spec("db", "db:1"), "data")]);
    let node = ready_node(RETURNED, types::node::NodeDescription::default());
    shop.0.act(Action::Create(node.into())).unwrap();

    let claim = Claim::clone(shop.0.state.claim("shop_data", 1).unwrap());
    let record = CopyRecord {
        generation: claim.generation.number,
        holder: claim.node,
        is_current: false,
        origin: claim.origin(),
    };
    let abandoned = Some(AbandonedCopy { node: RETURNED, backup_time: Timestamp(1_000) });
    shop.0.update(Claim { abandoned, ..claim }).unwrap();

    let volume = "shop_data".to_owned();
    let report = pb::ReportVolumesRequest {
        local: vec![volume.clone()],
        copies: vec![pb::CopyRecords {
            cluster_id: ClusterId::MIN.to_string(),
            records: wire::generation::records(&[((volume.clone(), 1), record)].into()),
        }],
        last_writes: vec![pb::LastWrite { volume, time_ns }],
        ..pb::ReportVolumesRequest::default()
    };
    shop.0.write(|draft, _| control::volume::report(draft, RETURNED, report)).unwrap();

    let volumes = control::volume::list(&shop.0.state, &pb::ListLocalVolumesRequest::default());
    volumes.into_iter().flat_map(|volume| volume.problems).map(|problem| problem.kind).collect()
}

#[test]
fn a_superseded_copy_is_a_problem_only_with_writes_that_the_backup_lacks() {
    assert_eq!(problems_after_write_at(1_001), ["newer-writes"]);
    assert!(problems_after_write_at(999).is_empty());
}
