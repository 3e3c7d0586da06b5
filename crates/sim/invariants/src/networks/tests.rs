//! Tests of which tasks may share an address.

use std::sync::Arc;

use cluster_state::Action;
use types::task::{TaskStatus, UNCONFIRMED};
use types::{NetworkSpec, ServiceSpec};

use super::*;
use crate::testing::{applied, report, service, task};

/// Returns a task. All attached tasks have the same address.
fn new_task(n: u128, slot: u64, is_attached: bool) -> Task {
    let network = Network {
        id: NetworkId::MIN,
        meta: <_>::default(),
        spec: NetworkSpec::default(),
        driver_state: None,
        ipam: None,
        pending_delete: false,
    };
    let attachment = NetworkAttachment {
        network: Arc::new(network),
        addresses: vec!["10.0.0.2/24".to_owned()],
        aliases: Vec::new(),
        driver_attachment_opts: <_>::default(),
    };

    let mut new = Task::new(task(n), Arc::new(ServiceSpec::default()));
    (new.service_id, new.slot, new.desired_state) = (Some(service()), slot, TaskState::Running);
    if is_attached {
        new.networks = vec![attachment].into();
    }
    new
}

/// Task 1 runs in slot 1 with the error `err`. It is reported after task 2 was created in `slot`,
/// and task 2 then gets its address.
fn hand_over(err: &str, slot: u64) -> Result<(), &'static str> {
    let (mut state, mut addresses) = (State::default(), Addresses::default());
    let mut apply = |action: &dyn Fn(&State) -> Action| {
        let now = Timestamp::from_secs(state.version() + 1);
        let (commit, after) = applied(&state, now, vec![action(&state)]);
        state = after;
        addresses.check(&state, &commit).map_err(|violation| violation.rule)
    };

    let mut original = new_task(1, 1, true);
    original.status = TaskStatus { state: TaskState::Starting, err: err.into(), ..<_>::default() };
    apply(&|_| Action::Create(original.clone().into())).unwrap();
    apply(&|_| Action::Create(new_task(2, slot, false).into())).unwrap();
    apply(&|_| report(1, TaskState::Running)).unwrap();

    apply(&|state| {
        let meta = state.tasks().get(task(2)).unwrap().meta;
        Action::Update(Task { meta, ..new_task(2, slot, true) }.into())
    })
}

#[test]
fn only_an_absent_replica_may_return_while_its_address_is_handed_over() {
    assert_eq!(hand_over(UNCONFIRMED, 1), Ok(()));
    assert_eq!(hand_over("", 1), Err("W1"));
    assert_eq!(hand_over(UNCONFIRMED, 2), Err("W1"));
}
