//! The dry run of creating or updating a service.
//!
//! The same function drafts the real change, so a dry run fails with the same errors. The leader's
//! stages then carry it out on a copy of the cluster state, and the draft is discarded.

use std::collections::BTreeMap;
use std::sync::Arc;

use access::Principal;
use admission::{Consequence, Review};
use cluster_state::{Draft, State};
use dry_run::{DryRunError, Outcome, Prediction};
use types::entropy::SeededEntropy;
use types::{Node, NodeId, Service, ServiceId, ServiceSpec, TaskId, Timestamp};
use wire::{api, swarm::v1 as pb};

use crate::error::ControlError;
use crate::{crud, service};

/// Maximum number of nodes in a response.
const NODES_MAX: usize = 200;

/// Maximum number of preempted tasks in a response.
const DISPLACED_MAX: usize = 50;

/// The change that a dry run previews.
#[derive(Debug)]
pub enum PlannedChange {
    /// Creates a service.
    Create(ServiceSpec),
    /// Updates the service with this ID.
    Update(String, ServiceSpec),
    /// Rolls back the service with this ID.
    Rollback(String),
}

impl PlannedChange {
    /// Reads a request.
    ///
    /// # Errors
    /// If a field cannot be read or is missing.
    pub fn read(request: pb::PlanServiceRequest) -> Result<Self, ControlError> {
        let pb::PlanServiceRequest { service_id, spec, rollback } = request;
        if rollback {
            return Ok(Self::Rollback(service_id));
        }
        let spec = service::spec(spec)?;
        Ok(match service_id.as_str() {
            "" => Self::Create(spec),
            _ => Self::Update(service_id, spec),
        })
    }
}

/// Previews a change.
///
/// # Errors
/// If the change itself would be refused, or once `is_canceled` returns `true`.
pub fn of(
    state: &State,
    (change, principal): (PlannedChange, &Principal),
    now: Timestamp,
    is_canceled: &dyn Fn() -> bool,
) -> Result<pb::PlanServiceResponse, ControlError> {
    let Drafted { old, service, impossible, consequences, harms } =
        draft(state, change, principal, now)?;
    let prediction =
        dry_run::predict(state, &service, now, is_canceled).map_err(|error| match error {
            DryRunError::Canceled => ControlError::Unavailable(error.to_string()),
            DryRunError::Rejected(_) => ControlError::Precondition(error.to_string()),
        })?;
    let new = &service.spec;

    let mut reply = pb::PlanServiceResponse {
        service_id: old.map(|service| service.id.to_string()).unwrap_or_default(),
        service_name: new.annotations.name.clone(),
        version: old.map(|service| api::Version { index: service.meta.version }),
        old_spec: old.map(|service| api::ServiceSpec::from(service.spec.as_ref())),
        new_spec: Some(api::ServiceSpec::from(new.as_ref())),
        impossible,
        harms,
        warnings: service::warnings(state, old.map(|service| service.id), new),
        ..Default::default()
    };
    let missing = admission::routes::missing(state, old.map(|service| service.id), new);
    reply.warnings.extend(missing);
    reply.warnings.extend(admission::sentences(&consequences));

    add_task_counts(&mut reply, &prediction);
    add_node_rows(&mut reply, state, old.map(|service| service.id), &prediction);
    add_displaced_tasks(&mut reply, state, &prediction.preempted);
    Ok(reply)
}

/// A change that was drafted.
struct Drafted<'a> {
    /// The service before the change.
    old: Option<&'a Service>,
    /// The service after the change.
    service: Arc<Service>,
    /// Why the nodes can never run the spec. The real change would be rejected for these reasons.
    impossible: Vec<String>,
    consequences: Vec<Consequence>,
    harms: Vec<String>,
}

/// Drafts a change. A spec that the nodes can never run is not an error here, because the preview
/// lists those reasons with its other results.
fn draft<'a>(
    state: &'a State,
    change: PlannedChange,
    principal: &Principal,
    now: Timestamp,
) -> Result<Drafted<'a>, ControlError> {
    let mut draft = Draft::new(state, now);
    let (old, spec, is_rollback) = match change {
        PlannedChange::Create(spec) => (None, spec, false),
        PlannedChange::Update(id, spec) => (Some(crud::find(state.services(), &id)?), spec, false),
        PlannedChange::Rollback(id) => {
            let old = crud::find(state.services(), &id)?;
            (Some(old), ServiceSpec::clone(&old.spec), true)
        }
    };

    let mut review = Review::begin(&draft);
    let drafted = match old {
        // The ID is discarded with the draft.
        None => service::create(&mut draft, spec.clone(), now, &mut SeededEntropy::new(now.0)),
        Some(old) => {
            let update = if is_rollback {
                service::ServiceUpdate::roll_back(old)
            } else {
                service::ServiceUpdate::to(old, spec.clone())
            };
            review = update.begin_review(&draft);
            service::update(&mut draft, update, now)
        }
    };

    let old = old.map(AsRef::as_ref);
    match drafted {
        Ok(service) => access::authorize(&mut draft, state, 0, principal).map(|()| {
            let consequences = review.finish(&draft);
            let harms = review.harms(&draft, &consequences).sentences();
            Drafted { old, service, impossible: Vec::new(), consequences, harms }
        }),
        Err(refusal) => {
            if is_rollback {
                return Err(refusal);
            }
            let impossible = only_impossible(state, old.map(|old| old.id), &spec).ok_or(refusal)?;
            let service = Arc::new(dry_run::with_spec(state, old, spec, now));
            Ok(Drafted { old, service, impossible, consequences: Vec::new(), harms: Vec::new() })
        }
    }
}

/// Returns why the nodes can never run a spec, if it is otherwise valid.
fn only_impossible(
    state: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) -> Option<Vec<String>> {
    let is_valid =
        validate::service(spec).is_ok() && validate::service_refs(state, id, spec).is_ok();
    let problems = validate::unsatisfiable_policies(state, id, spec);
    let texts = problems.iter().map(ToString::to_string);
    (is_valid && !problems.is_empty()).then(|| texts.collect())
}

fn add_task_counts(reply: &mut pb::PlanServiceResponse, prediction: &Prediction) {
    let tasks = &prediction.tasks;
    let total = tasks.len() as u64 + prediction.left_off;
    reply.tasks_replaced = tasks.iter().filter(|task| task.replaces.is_some()).count() as u64;
    reply.tasks_created = total - reply.tasks_replaced;
    reply.tasks_kept = prediction.kept;
    reply.tasks_stopped = prediction.stopped;

    let placed = tasks.iter().filter(|task| task.outcome != Outcome::Unknown).count() as u64;
    if placed < total {
        let left_off = total - placed;
        let warning = format!("the dry run places only {placed} tasks, and leaves out {left_off}");
        reply.warnings.push(warning);
    }

    let mut waiting: BTreeMap<&str, u64> = BTreeMap::new();
    for task in tasks {
        if let Outcome::Waits(reason) = &task.outcome {
            *waiting.entry(reason).or_default() += 1;
        }
    }
    let waits = waiting
        .into_iter()
        .map(|(reason, tasks)| pb::PlannedWait { reason: reason.to_owned(), tasks });
    reply.waiting = waits.collect();
}

fn add_node_rows(
    reply: &mut pb::PlanServiceResponse,
    state: &State,
    existing_service: Option<ServiceId>,
    prediction: &Prediction,
) {
    let mut nodes: BTreeMap<NodeId, pb::PlannedNode> = BTreeMap::new();
    let present = existing_service.into_iter().flat_map(|id| state.tasks().of_service(id));
    for task in present.filter(|task| task.is_runnable()) {
        if let Some(node) = task.node_id {
            nodes.entry(node).or_default().tasks_now += 1;
        }
    }

    for task in &prediction.tasks {
        let replaced = task.replaces.and_then(|id| state.tasks().get(id)?.node_id);
        if let Some(node) = replaced {
            nodes.entry(node).or_default().tasks_replaced += 1;
        }
        if let Outcome::Placed(node) = task.outcome {
            nodes.entry(node).or_default().tasks_new += 1;
        }
    }

    let mut rows: Vec<_> = nodes.into_iter().collect();
    rows.sort_by_key(|(_, row)| std::cmp::Reverse((row.tasks_new, row.tasks_now)));
    reply.nodes_left_off = rows.len().saturating_sub(NODES_MAX) as u64;
    let named = rows.into_iter().take(NODES_MAX).map(|(id, row)| pb::PlannedNode {
        node_id: id.to_string(),
        hostname: hostname(state, id),
        ..row
    });
    reply.nodes = named.collect();
}

fn add_displaced_tasks(reply: &mut pb::PlanServiceResponse, state: &State, displaced: &[TaskId]) {
    let tasks = displaced.iter().filter_map(|id| state.tasks().get(*id));
    let rows = tasks.take(DISPLACED_MAX).map(|t| pb::PlannedDisplacement {
        task_id: t.id.to_string(),
        service_name: t.service_annotations().name.clone(),
        slot: t.slot,
        node_hostname: t.node_id.map(|id| hostname(state, id)).unwrap_or_default(),
    });
    reply.displaced = rows.collect();
    reply.displaced_left_off = displaced.len().saturating_sub(DISPLACED_MAX) as u64;
}

/// The host name of a node; empty if there is no such node.
pub fn hostname(state: &State, id: NodeId) -> String {
    let node = state.nodes().get(id);
    node.map_or("", |n| Node::hostname(n)).to_owned()
}

#[cfg(test)]
mod tests {
    use test_state::state_with;
    use types::node::{NodeDescription, NodeStatus};
    use types::service::{EndpointSpec, PortConfig, PublishMode, UpdateConfig, UpdateOrder};
    use types::{Annotations, ContainerSpec, NodeSpec, NodeState, Runtime, ServiceMode};

    use super::*;

    fn node(n: u128) -> Node {
        Node {
            description: Some(Arc::new(NodeDescription {
                hostname: format!("node-{n}"),
                ..NodeDescription::default()
            })),
            status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
            ..Node::new(NodeId::from_u128((1 << 127) + n).unwrap(), NodeSpec::default())
        }
    }

    fn cluster(nodes: u128) -> State {
        state_with(Timestamp::from_secs(1), (1..=nodes).map(|n| node(n).into()))
    }

    fn web(replicas: u64) -> ServiceSpec {
        let mut spec = ServiceSpec {
            annotations: Annotations::named("web"),
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        };
        spec.task.runtime = Runtime::Container(Box::new(ContainerSpec {
            image: "nginx:1".into(),
            ..ContainerSpec::default()
        }));
        spec
    }

    fn plan(state: &State, spec: ServiceSpec) -> Result<pb::PlanServiceResponse, ControlError> {
        preview(state, PlannedChange::Create(spec))
    }

    fn preview(
        state: &State,
        change: PlannedChange,
    ) -> Result<pb::PlanServiceResponse, ControlError> {
        let change = (change, &Principal::Unrestricted);
        of(state, change, Timestamp::from_secs(2), &|| false)
    }

    #[test]
    fn a_new_service_is_placed_and_what_finds_no_node_waits_with_its_reason() {
        let mut spec = web(3);
        spec.task.placement.get_or_insert_default().max_replicas = 1;
        let reply = plan(&cluster(2), spec).unwrap();
        assert_eq!((reply.tasks_created, reply.tasks_replaced), (3, 0));
        let new: Vec<_> = reply.nodes.iter().map(|n| n.tasks_new).collect();
        assert_eq!(new, [1, 1]);
        assert_eq!(reply.waiting.len(), 1);
        assert!(reply.waiting[0].reason.contains("max replicas"), "{reply:?}");
        assert_eq!(reply.version, None);
    }

    #[test]
    fn previews_a_spec_that_can_never_run() {
        let mut spec = web(2);
        spec.update =
            Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
        spec.endpoint = Some(EndpointSpec {
            ports: vec![PortConfig {
                target_port: 80,
                published_port: 80,
                publish_mode: PublishMode::Host,
                ..PortConfig::default()
            }],
            ..EndpointSpec::default()
        });
        let reply = plan(&cluster(2), spec.clone()).unwrap();
        assert_eq!(reply.impossible.len(), 1, "{reply:?}");
        assert_eq!(reply.tasks_created, 2);
        assert_eq!(plan(&cluster(3), spec).unwrap().impossible, [] as [&str; 0]);
    }

    #[test]
    fn fails_with_the_same_error_as_the_real_change() {
        let mut spec = web(1);
        spec.annotations.name.clear();
        let refusal = plan(&cluster(1), spec.clone()).unwrap_err().to_string();
        let mut draft = Draft::new(&cluster(1), Timestamp::from_secs(2));
        let (now, mut entropy) = (Timestamp::from_secs(2), SeededEntropy::new(1));
        let same = service::create(&mut draft, spec, now, &mut entropy);
        let same = same.unwrap_err().to_string();
        assert_eq!(refusal, same);
        let gone = PlannedChange::Update("0123456789abcdefghijklmno".into(), web(1));
        assert!(preview(&cluster(1), gone).is_err());
    }
}
