//! Round trips and sizes of log entries, and rejection of unknown content.

use bytes::Bytes;
use cluster_state::{Action, Digest, Key, NewTask, Object, Transaction};
use proptest::prelude::*;
use prost::Message;
use types::claim::VolumePolicy;
use types::data_path::TrafficEncryption::{Off, On, Preparing};
use types::data_path::{DataPath, PublicKey, Tunnel};
use types::ingress::guards::{Binding, Guards, ResolvedRoute, TaskRoutes};
use types::service::CanaryPhase;
use types::task::Eviction;
use types::{ClusterId, NetworkId, NodeId, ServiceId, TaskId, TaskState, TaskStatus, Timestamp};

use crate::log::{LogError, decode_transaction, encode_transaction};
use crate::swarm::v1;
use crate::testgen::Gen;

fn object(g: &mut Gen) -> Object {
    let kind = g.pick(&[
        0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 45, 55, 56, 75, 76, 77, 140, 141, 142, 143, 144, 300,
        480, 1420,
    ]);
    match kind {
        0 => {
            let mut cluster = g.cluster();
            cluster.volume_policy = g.pick(&[VolumePolicy::Warn, VolumePolicy::Pin]);
            cluster.recoveries = g.number();
            cluster.reboots = g.reboots();
            cluster.keep_images = g.pick(&[false, true]);
            let week = std::time::Duration::from_secs(604_800);
            cluster.remove_down_nodes_after = g.pick(&[None, Some(week)]);
            cluster.keep_removed = g.pick(&[None, Some(std::time::Duration::ZERO), Some(week)]);
            cluster.mutes = vec![types::webhook::Mute {
                key: "node-down node n1".to_owned(),
                until: types::Timestamp(7),
                is_critical: true,
            }];
            cluster.clock_leads = vec![types::clock::ClockLead {
                since: types::Timestamp(g.number()),
                measured_at: types::Timestamp(g.number()),
                lead: week,
            }];
            cluster.kept_logs = types::kept_logs::KeptLogs {
                age: week,
                bytes: g.pick(&[0, 1 << 30]),
                keepers: vec![types::NodeId::MIN],
            };
            cluster.traffic_encryption = g.pick(&[Off, Preparing, On]);
            cluster.traffic_key_generation = g.number();
            cluster.wants_encryption = Some(cluster.keep_images);
            add_token_expiry(&mut cluster);
            cluster.into()
        }
        1 => {
            let mut node = g.node();
            node.certificate.previous_key = node.certificate.csr.clone();
            node.data_path = g.maybe(data_path).unwrap_or_default();
            node.reboot = g.maybe(Gen::node_reboot).unwrap_or_default();
            node.spec_since = std::num::NonZeroU64::new(g.number());
            node.outages.began_at.extend(g.maybe(Gen::timestamp));
            node.outages.flapping_since = g.maybe(Gen::timestamp);
            node.into()
        }
        2 => types::Service { guards: g.maybe(guards).unwrap_or_default(), ..g.service() }.into(),
        3 => g.task().into(),
        4 => g.network().into(),
        5 => g.secret().into(),
        6 => g.config().into(),
        7 => g.volume().into(),
        8 => g.extension().into(),
        9 => g.claim().into(),
        10 => g.inventory().into(),
        45 => g.stored_image().into(),
        140 => g.user().into(),
        141 => g.stack().into(),
        142 => g.user_authority().into(),
        144 => g.project_variables().into(),
        143 => g.webhook().into(),
        300 => g.release().into(),
        1420 => g.git_source().into(),
        480 => g.replication_group().into(),
        55 => g.target().into(),
        56 => g.operation().into(),
        75 => g.ingress().into(),
        76 => g.proxy().into(),
        77 => g.host_certificate().into(),
        _ => g.resource().into(),
    }
}

fn guards(g: &mut Gen) -> Guards {
    let binding = Binding {
        service: g.text(),
        since: types::Timestamp(g.number()),
        is_guess: g.pick(&[false, true]),
    };
    let route = ResolvedRoute {
        route: "a.test/admin:80,forward-auth=http://auth/".parse().unwrap(),
        logins: [(g.text(), g.text())].into(),
    };
    Guards {
        bindings: [(g.text(), binding)].into(),
        task_routes: vec![TaskRoutes {
            spec_versions: [0, g.number()].into(),
            routes: vec![route],
        }],
    }
}

fn data_path(g: &mut Gen) -> DataPath {
    let tunnel = |g: &mut Gen| Tunnel {
        address: [100, 64, 0, g.pick(&[1, 255])].into(),
        key: PublicKey([g.pick(&[0, 7]); 32]),
        key_since: types::Timestamp(g.number()),
        generation: g.number(),
        is_userspace: g.pick(&[false, true]),
        is_ready: g.pick(&[false, true]),
    };
    DataPath {
        addr: g.pick(&["", "192.0.2.1", "fd00::1"]).parse().ok(),
        must_encrypt: g.pick(&[false, true]),
        tunnel: g.maybe(tunnel).map(Box::new),
        links: g.maybe(|g| {
            Box::new(types::data_path::Links {
                interfaces: vec!["eth0".to_owned()],
                addresses: g.pick(&["", "192.0.2.1", "fd00::1"]).parse().into_iter().collect(),
            })
        }),
    }
}

fn new_task(g: &mut Gen, service: ServiceId) -> Action {
    Action::NewTask(NewTask {
        id: TaskId::random(g.entropy()),
        service,
        spec_version: g.pick(&[0, 1]),
        slot: g.number(),
        node: g.maybe(|g| NodeId::random(g.entropy())),
        desired_state: g.pick(&[TaskState::Ready, TaskState::Running]),
        job_iteration: g.maybe(Gen::number),
    })
}

fn eviction(g: &mut Gen) -> Eviction {
    let by = g.maybe(|g| TaskId::random(g.entropy()));
    by.map_or(Eviction::NodeUnfit, Eviction::PreemptedBy)
}

fn action(g: &mut Gen, service: ServiceId) -> Action {
    let task = TaskId::random(g.entropy());
    match g.pick(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13]) {
        13 => {
            let mut service = g.service();
            let origins = [
                types::UpdateOrigin::Asked,
                types::UpdateOrigin::Resumed,
                types::UpdateOrigin::Failure,
            ];
            service.update_status.get_or_insert_default().stated_origin = Some(g.pick(&origins));
            let phases = [CanaryPhase::Starting, CanaryPhase::Held, CanaryPhase::Promoted];
            service.update_status.get_or_insert_default().canary = g.pick(&phases);
            Action::Update(service.into())
        }
        12 => {
            let mut status = Box::new(g.task_status());
            status.stated_reason = Some(g.pick(&types::TaskReason::ALL));
            Action::Report { task, status }
        }
        11 => {
            Action::Create(types::Task { eviction: Some(Box::new(eviction(g))), ..g.task() }.into())
        }
        10 => Action::Raise { level: 2 },
        9 => Action::Evict { task, cause: eviction(g) },
        8 => Action::Attach {
            task,
            addresses: g.list(|g| (NetworkId::random(g.entropy()), "10.0.0.2/24".to_owned())),
        },
        0 => Action::Create(object(g)),
        1 => Action::Update(object(g)),
        2 => Action::Remove(object(g).key()),
        3 => new_task(g, service),
        4 => Action::Allocate { task },
        5 => Action::Assign {
            task,
            node: NodeId::random(g.entropy()),
            generic: g.generics(),
            volumes: g.volume_attachments(),
        },
        6 => Action::Report { task, status: Box::new(g.task_status()) },
        _ => Action::Desire { task, state: g.task_state() },
    }
}

fn transaction(seed: u64) -> Transaction {
    let mut g = Gen::new(seed);
    let service = ServiceId::random(g.entropy());
    // Duplicate each action to create runs.
    let actions = g.list(|g| g.list(|g| action(g, service)));
    let actions = actions.into_iter().flatten().flat_map(|a| [a.clone(), a]);
    Transaction {
        digest: g.list(|g| Digest::from_number(g.number())).pop(),
        version: g.number(),
        at: g.timestamp(),
        actions: actions.collect(),
    }
}

fn of_actions(actions: Vec<Action>) -> Transaction {
    Transaction { digest: None, version: 1, at: Timestamp(1), actions }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_transaction_reads_back_as_it_was(seed: u64) {
        let transaction = transaction(seed);
        let entry = encode_transaction(&transaction);
        prop_assert_eq!(decode_transaction(&entry).unwrap(), transaction);
    }

    #[test]
    fn garbage_is_an_error_or_a_transaction_but_no_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let entry = [&[1], &bytes[..]].concat();
        let _ = decode_transaction(&entry.into());
    }

    #[test]
    fn a_damaged_entry_never_panics(seed: u64, at: prop::sample::Index, with: u8) {
        let mut bytes = encode_transaction(&transaction(seed)).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = with;
        let _ = decode_transaction(&bytes.into());
    }

    #[test]
    fn truncated_entry_differs_from_the_original(seed: u64, at: prop::sample::Index) {
        let transaction = transaction(seed);
        let entry = encode_transaction(&transaction);
        let cut = entry.slice(..at.index(entry.len()));
        prop_assert_ne!(decode_transaction(&cut).ok(), Some(transaction));
    }
}

#[test]
fn ten_thousand_tasks_of_a_service_cost_little_more_than_their_ids() {
    let mut g = Gen::new(1);
    let service = ServiceId::random(g.entropy());
    let new = |slot| {
        Action::NewTask(NewTask {
            id: TaskId::random(g.entropy()),
            service,
            spec_version: 7,
            slot,
            node: None,
            desired_state: TaskState::Running,
            job_iteration: None,
        })
    };
    let transaction = of_actions((1..=10_000).map(new).collect());
    let entry = encode_transaction(&transaction);
    assert!(entry.len() < 10_000 * 19, "{} bytes", entry.len());
    assert_eq!(decode_transaction(&entry).unwrap(), transaction);
}

#[test]
fn ten_thousand_assignments_fit_in_ten_thousand_pairs_of_ids() {
    let mut g = Gen::new(2);
    let assign = |_| Action::Assign {
        task: TaskId::random(g.entropy()),
        node: NodeId::random(g.entropy()),
        generic: Vec::new(),
        volumes: Vec::new(),
    };
    let transaction = of_actions((0..10_000).map(assign).collect());
    let entry = encode_transaction(&transaction);
    assert!(entry.len() < 10_000 * 32 + 50, "{} bytes", entry.len());
    assert_eq!(decode_transaction(&entry).unwrap(), transaction);
}

#[test]
fn a_status_report_costs_less_than_150_bytes() {
    let mut g = Gen::new(3);
    let manager = NodeId::random(g.entropy());
    let report = |i: u64| {
        let container = types::task::ContainerStatus {
            container_id: "f".repeat(64),
            pid: 12_345,
            exit_code: 0,
        };
        Action::Report {
            task: TaskId::random(g.entropy()),
            status: Box::new(TaskStatus {
                timestamp: Timestamp(i),
                state: TaskState::Running,
                message: "started".into(),
                container: Some(Box::new(container)),
                applied_by: Some(manager),
                applied_at: Timestamp(5),
                ..TaskStatus::default()
            }),
        }
    };
    let transaction = of_actions((0..1000).map(report).collect());
    let entry = encode_transaction(&transaction);
    assert!(entry.len() < 1000 * 150, "{} bytes", entry.len());
    assert_eq!(decode_transaction(&entry).unwrap(), transaction);
}

fn raw(transaction: &v1::Transaction) -> Bytes {
    [&[1], &transaction.encode_to_vec()[..]].concat().into()
}

#[test]
fn an_entry_of_a_newer_format_is_refused() {
    let mut entry = encode_transaction(&of_actions(Vec::new())).to_vec();
    entry[0] = 2;
    assert_eq!(decode_transaction(&entry.into()), Err(LogError::Format { found: 2 }));
    assert_eq!(decode_transaction(&Bytes::new()), Err(LogError::Empty));
}

#[test]
fn rejects_an_unknown_action_and_reports_its_index() {
    let known = encode_transaction(&of_actions(vec![Action::Remove(Key::Cluster(ClusterId::MAX))]));
    // A second action (field 3) whose only field is number 15.
    let entry = [&known[..], &[3 << 3 | 2, 3, 15 << 3 | 2, 1, b'x']].concat();
    assert_eq!(decode_transaction(&entry.into()), Err(LogError::UnknownAction { index: 1 }));
}

#[test]
fn a_field_that_this_version_does_not_know_is_refused_at_any_depth() {
    let transaction = of_actions(vec![Action::Create(Gen::new(4).extension().into())]);
    let known = encode_transaction(&transaction);
    let outside = [&known[..], &[14 << 3, 1]].concat();
    assert_eq!(decode_transaction(&outside.into()), Err(LogError::UnknownField));

    // An allocation with a field 9 inside.
    let allocate = [3 << 3 | 2, 4, 5 << 3 | 2, 2, 9 << 3, 1];
    let entry = [&[1], &allocate[..]].concat();
    assert_eq!(decode_transaction(&entry.into()), Err(LogError::UnknownField));
}

#[test]
fn columns_that_do_not_fit_together_are_refused() {
    use v1::action::Action as Wire;

    let read = |action| {
        let actions = vec![v1::Action { action: Some(action) }];
        decode_transaction(&raw(&v1::Transaction { actions, ..Default::default() }))
    };
    let cut = read(Wire::Allocate(v1::Allocate { task_ids: vec![1; 17].into() }));
    assert!(matches!(cut, Err(LogError::Action { index: 0, .. })), "{cut:?}");
    let zero = read(Wire::Allocate(v1::Allocate { task_ids: vec![0; 16].into() }));
    assert!(matches!(zero, Err(LogError::Action { index: 0, .. })), "{zero:?}");
    let uneven = read(Wire::Assign(v1::Assign {
        task_ids: vec![1; 32].into(),
        node_ids: vec![1; 16].into(),
    }));
    assert!(matches!(uneven, Err(LogError::Action { index: 0, .. })), "{uneven:?}");
    let slotless = read(Wire::NewTasks(v1::NewTasks {
        service_id: vec![1; 16].into(),
        task_ids: vec![1; 16].into(),
        ..Default::default()
    }));
    assert!(matches!(slotless, Err(LogError::Action { index: 0, .. })), "{slotless:?}");
    let state = read(Wire::Desire(v1::Desire { state: 1, task_ids: Bytes::new() }));
    assert!(matches!(state, Err(LogError::Action { index: 0, .. })), "{state:?}");
}

fn add_token_expiry(cluster: &mut types::Cluster) {
    cluster.token_ages.manager.since = types::Timestamp(5);
    cluster.token_ages.worker = types::token_expiry::TokenAge {
        since: types::Timestamp(4),
        previous: types::SecretBytes::new("previous".as_bytes()),
        previous_since: types::Timestamp(3),
    };

    let from = std::net::IpAddr::from([198, 18, 0, 7]);
    cluster.refused_joins =
        vec![types::token_expiry::RefusedJoin { from, at: types::Timestamp(6) }];
}
