//! While an operator must choose between two copies, nothing else makes that choice.

use cluster_state::Object;
use test_state::{node_id, state_with};
use types::entropy::SeededEntropy;
use types::generation::CopyRecord;
use types::{ClaimId, ClusterId, ClusterSpec, Node, NodeSpec};
use volume_claims::{FIRST_COPY, obstacle};

use super::*;
use crate::volume::{check_node_removal, deletion, report};

/// The node whose copy was used after an earlier recovery.
const RESUMED: u128 = 1;
const CLAIMED: u128 = 2;

/// The ID of the machine of `RESUMED` after it has joined again.
const REJOINED: u128 = 3;

/// The epoch that the first recovery begins.
const SECOND_EPOCH: u64 = 2;

fn claim(draft: &Draft) -> Claim {
    Claim::clone(draft.state().claim("db", FIRST_COPY).unwrap())
}

/// Reports a copy that is older than the claim. Returns whether the answer replaces its record.
fn report_old_copy(draft: &mut Draft, resumed_in: u64) -> bool {
    let holder = node_id(RESUMED);
    let origin = claim(draft).origin();
    let record = CopyRecord { generation: 1, holder, is_current: true, origin, resumed_in };
    let records = CopyRecords::from([(("db".to_owned(), FIRST_COPY), record)]);
    let request = pb::ReportVolumesRequest {
        local: vec!["db".to_owned()],
        copies: encode_records(draft.state(), &records).into_iter().collect(),
        ..pb::ReportVolumesRequest::default()
    };

    report(draft, holder, request).unwrap();
    record_updates(draft.state(), holder).copies.is_some()
}

/// Returns a recovered cluster that has confirmed `db` while the node `RESUMED` was away.
fn confirmed_claim() -> Draft {
    let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
    cluster.feature_level = types::level::NEWEST;
    let mut moved = Claim::new(ClaimId::MIN, "db", FIRST_COPY, node_id(CLAIMED));
    moved.pinned = true;
    moved.created = true;
    moved.generation.number = 2;
    moved.generation.epoch = 1;

    let mut objects: Vec<Object> = vec![cluster.into(), moved.into()];
    objects.extend([RESUMED, CLAIMED].map(|id| Node::new(node_id(id), NodeSpec::default()).into()));
    let now = Timestamp::from_secs(1);
    let mut draft = Draft::new(&state_with(now, objects), now);
    report_old_copy(&mut draft, 0);
    begin_epoch(&mut draft).unwrap();

    let mut confirmed = claim(&draft);
    confirmed.generation.epoch = draft.state().epoch();
    crud::run(&mut draft, Action::Update(confirmed.into())).unwrap();
    draft
}

fn open_choice() -> Draft {
    let mut draft = confirmed_claim();
    report_old_copy(&mut draft, SECOND_EPOCH);
    draft
}

fn is_choice_open(draft: &Draft) -> bool {
    obstacle(draft.state(), &claim(draft)) == Some(Obstacle::Superseded(node_id(RESUMED)))
}

fn keep_claimed_copy(draft: &mut Draft) {
    let request = pb::PinVolumeRequest {
        name: "db".to_owned(),
        node_id: node_id(CLAIMED).to_string(),
        ..pb::PinVolumeRequest::default()
    };
    crate::volume::pin(draft, &request, &mut SeededEntropy::new(1)).unwrap();
}

#[test]
fn a_late_report_of_a_resumed_copy_reopens_the_claim_until_a_pin() {
    let mut draft = confirmed_claim();
    let is_replaced = report_old_copy(&mut draft, SECOND_EPOCH);
    assert!(is_choice_open(&draft));
    assert!(!is_replaced, "the record is the only evidence of the use");

    keep_claimed_copy(&mut draft);
    assert!(report_old_copy(&mut draft, SECOND_EPOCH));
    assert_eq!(obstacle(draft.state(), &claim(&draft)), None);
}

#[test]
fn a_late_report_of_an_unused_copy_leaves_the_claim_confirmed() {
    let mut draft = confirmed_claim();
    assert!(report_old_copy(&mut draft, 0));
    assert_eq!(claim(&draft).generation.epoch, draft.state().epoch());
}

#[test]
fn the_node_of_the_other_copy_is_not_removed_before_a_pin() {
    let check = |draft: &Draft| {
        let state = draft.state();
        check_node_removal(state, state.nodes().get(node_id(RESUMED)).unwrap())
    };
    let mut draft = open_choice();
    let refusal = check(&draft).unwrap_err().to_string();
    for node in [RESUMED, CLAIMED] {
        assert!(refusal.contains(&pin(draft.state(), &claim(&draft), node_id(node))), "{refusal}");
    }
    assert!(refusal.contains("--force"), "{refusal}");

    keep_claimed_copy(&mut draft);
    check(&draft).unwrap();
}

#[test]
fn the_deletion_of_the_claimed_copy_does_not_supersede_the_other() {
    let mut draft = open_choice();
    let node = node_id(CLAIMED);
    let request =
        pb::ReportVolumeDeletionRequest { name: "db".to_owned(), node_id: node.to_string() };
    deletion::report(&mut draft, node, &request, &mut SeededEntropy::new(1)).unwrap();

    assert!(is_choice_open(&draft));
}

/// Lets the machine of `RESUMED` join again, store the answer to its first report, and report a
/// write to its copy. Returns the warning about that write.
fn rejoin(draft: &mut Draft, resumed_in: u64, written_at: Timestamp) -> Option<String> {
    let node = node_id(REJOINED);
    crud::run(draft, Action::Create(Node::new(node, NodeSpec::default()).into())).unwrap();

    let (holder, origin) = (node_id(RESUMED), claim(draft).origin());
    let record = CopyRecord { generation: 1, holder, is_current: true, origin, resumed_in };
    let records = CopyRecords::from([(("db".to_owned(), FIRST_COPY), record)]);
    let mut request = pb::ReportVolumesRequest {
        local: vec!["db".to_owned()],
        copies: encode_records(draft.state(), &records).into_iter().collect(),
        ..pb::ReportVolumesRequest::default()
    };
    report(draft, node, request.clone()).unwrap();

    request.copies = vec![record_updates(draft.state(), node).copies.unwrap()];
    request.last_writes = vec![pb::LastWrite { volume: "db".to_owned(), time_ns: written_at.0 }];
    report(draft, node, request).unwrap();

    assert_eq!(obstacle(draft.state(), &claim(draft)), None, "the tasks keep running");
    newer_writes(draft.state(), &claim(draft)).map(|problem| problem.message)
}

#[test]
fn a_resumed_copy_that_returns_under_a_new_id_is_reported_until_a_pin() {
    let mut draft = confirmed_claim();
    let warning = rejoin(&mut draft, SECOND_EPOCH, Timestamp(5)).unwrap();
    assert!(warning.ends_with("the current copy may lack those writes"), "{warning}");

    keep_claimed_copy(&mut draft);
    assert_eq!(newer_writes(draft.state(), &claim(&draft)), None);
}

#[test]
fn an_unused_copy_that_returns_under_a_new_id_is_not_reported() {
    assert_eq!(rejoin(&mut confirmed_claim(), 0, Timestamp(5)), None);
}

#[test]
fn a_copy_that_a_backup_has_replaced_is_reported_under_a_new_id_if_it_has_later_writes() {
    let backup_time = Timestamp(1_000);
    for (written_at, is_reported) in [(backup_time, false), (Timestamp(1_001), true)] {
        let mut draft = confirmed_claim();
        let mut restored = claim(&draft);
        restored.abandoned.push(AbandonedCopy { node: node_id(RESUMED), backup_time });
        crud::run(&mut draft, Action::Update(restored.into())).unwrap();

        let warning = rejoin(&mut draft, 0, written_at);
        assert_eq!(warning.is_some_and(|text| text.contains("from a backup")), is_reported);
    }
}
