//! A node returns with a copy that a backup has replaced.

use types::Claim;
use types::claim::AbandonedCopy;
use types::generation::CopyRecord;

use super::*;

const RETURNED: NodeId = NodeId::MAX;
const VOLUME: &str = "shop_data";

fn returned_later() -> NodeId {
    NodeId::from_u128(7_000).unwrap()
}

/// A shop whose volume was restored away from both nodes, with backups of the time 1000.
fn restored_shop() -> Shop {
    let mut shop = Shop::new();
    shop.deploy(&[with_volume(spec("db", "db:1"), "data")]);

    let mut claim = Claim::clone(shop.0.state.claim(VOLUME, 1).unwrap());
    for id in [RETURNED, returned_later()] {
        let node = ready_node(id, types::node::NodeDescription::default());
        shop.0.act(Action::Create(node.into())).unwrap();
        claim.abandoned.push(AbandonedCopy { node: id, backup_time: Timestamp(1_000) });
    }
    shop.0.update(claim).unwrap();
    shop
}

fn report_write(shop: &mut Shop, node: NodeId, time_ns: u64) {
    let claim = shop.0.state.claim(VOLUME, 1).unwrap();
    let record = CopyRecord {
        resumed_in: 0,
        generation: claim.generation.number,
        holder: claim.node,
        is_current: false,
        origin: claim.origin(),
    };

    let volume = VOLUME.to_owned();
    let report = pb::ReportVolumesRequest {
        local: vec![volume.clone()],
        copies: vec![pb::CopyRecords {
            cluster_id: ClusterId::MIN.to_string(),
            records: wire::generation::records(&[((volume.clone(), 1), record)].into()),
        }],
        last_writes: vec![pb::LastWrite { volume, time_ns }],
        ..pb::ReportVolumesRequest::default()
    };
    shop.0.write(|draft, _| control::volume::report(draft, node, report)).unwrap();
}

fn pin_in_place(shop: &mut Shop) {
    let node_id = shop.0.state.claim(VOLUME, 1).unwrap().node.to_string();
    let request = pb::PinVolumeRequest { name: VOLUME.to_owned(), node_id, ..<_>::default() };
    shop.0.write(|draft, entropy| control::volume::pin(draft, &request, entropy)).unwrap();
}

/// Counts the copies that the volume's problems name for their newer writes.
fn reported_copies(shop: &Shop) -> usize {
    let volumes = control::volume::list(&shop.0.state, &pb::ListLocalVolumesRequest::default());
    let problems: Vec<_> = volumes.into_iter().flat_map(|volume| volume.problems).collect();

    assert!(problems.iter().all(|problem| problem.kind == "newer-writes"), "{problems:?}");
    problems.iter().map(|problem| problem.message.matches("was written to").count()).sum()
}

#[test]
fn a_superseded_copy_is_a_problem_only_with_writes_that_the_backup_lacks() {
    for (time_ns, expected) in [(1_001, 1), (999, 0)] {
        let mut shop = restored_shop();
        report_write(&mut shop, RETURNED, time_ns);
        assert_eq!(reported_copies(&shop), expected);
    }
}

#[test]
fn the_problem_names_every_copy_with_newer_writes() {
    let mut shop = restored_shop();
    report_write(&mut shop, RETURNED, 1_001);
    report_write(&mut shop, returned_later(), 1_002);
    assert_eq!(reported_copies(&shop), 2);
}

#[test]
fn a_pin_ends_the_warning_but_not_that_for_a_node_that_returns_later() {
    let mut shop = restored_shop();
    report_write(&mut shop, RETURNED, 1_001);

    pin_in_place(&mut shop);
    assert_eq!(reported_copies(&shop), 0);

    report_write(&mut shop, returned_later(), 1_002);
    assert_eq!(reported_copies(&shop), 1);
}
