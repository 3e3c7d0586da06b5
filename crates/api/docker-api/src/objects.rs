//! Lists and inspections of nodes, services, tasks, secrets and configs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Record, State, Table};
use control::filter::CommonFilters;
use control::filter::runtime_name;
use control::service::TaskCounts;
use control::task::TaskFilter;
use docker_json::object::printed;
use docker_json::show::{self, Fields, secret_config};
use serde_json::{Value, json};
use types::message::remove_health_output;
use types::{Config, Node, NodeId, Secret, Service, Task};
use wire::api;

use crate::change::image_tag;
use crate::route::Kind;
use crate::{ApiError, Filters, Query, Result, find, mesh_addresses, phrases};

/// The status of each manager, as the leader reports it.
pub type Managers = BTreeMap<NodeId, api::ManagerStatus>;

/// A consistent view of the cluster.
#[derive(Clone)]
pub struct View {
    /// The cluster state.
    pub state: Arc<State>,
    /// The managers.
    pub managers: Arc<Managers>,
}

/// The items of a list. They are rendered lazily, so that a long list is never fully in memory.
pub type Items = Box<dyn Iterator<Item = Value> + Send>;

impl View {
    /// Returns the objects that match the filters.
    ///
    /// # Errors
    /// Fails if a filter is unknown, or names a service or node that does not exist.
    pub fn list(&self, kind: Kind, query: &Query) -> Result<Items> {
        let state = &self.state;
        let filters = Filters::of(query)?;
        let view = self.clone();

        Ok(match kind {
            Kind::Node => items(nodes(state, filters)?, move |found| view.node(found)),
            Kind::Service => {
                let counted = query.flag("status");
                items(services(state, filters)?, move |found| {
                    let status = counted.then(|| service_status(&view.state, found));
                    service(&view.state, found, control::service::to_api(found))
                        .maybe("ServiceStatus", status)
                        .done()
                })
            }
            Kind::Task => {
                let filter = task_filter(state, filters)?;
                let mut found = filter.select(state);
                found.retain(|found| !is_leftover(state, found));
                let shown: Vec<_> =
                    found.into_iter().map(|task| control::task::for_clients(state, task)).collect();
                items(shown.iter().map(AsRef::as_ref).collect(), move |found| {
                    task(&view.state, found)
                })
            }
            Kind::Secret => {
                items(named(state.secrets(), &filters.only("id label name names")?), secret)
            }
            Kind::Config => {
                items(named(state.configs(), &filters.only("id label name names")?), config)
            }
        })
    }

    /// Returns one object.
    ///
    /// # Errors
    /// Fails if it does not exist or the reference is ambiguous.
    pub fn inspect(&self, kind: Kind, wanted: &str, query: &Query) -> Result<Value> {
        let state = &self.state;
        Ok(match kind {
            Kind::Node => self.node(find::object(state.nodes(), wanted)?),
            Kind::Service => {
                let found = find::object(state.services(), wanted)?;
                let request = api::GetServiceRequest {
                    service_id: found.id.to_string(),
                    insert_defaults: query.flag("insertDefaults"),
                };
                let shown = control::service::get(state, &request).map_err(ApiError::invalid)?;
                service(state, found, shown).done()
            }
            Kind::Task => {
                task(state, &control::task::for_clients(state, find::task(state, wanted)?))
            }
            Kind::Secret => secret(find::object(state.secrets(), wanted)?),
            Kind::Config => config(find::object(state.configs(), wanted)?),
        })
    }

    fn node(&self, node: &Node) -> Value {
        let mut node =
            api::Node { manager_status: self.managers.get(&node.id).cloned(), ..node.into() };
        // Clients expect these fields even before the node has registered.
        let description = node.description.get_or_insert_default();
        description.platform.get_or_insert_default();
        description.engine.get_or_insert_default();
        show::node::node(&node)
    }
}

fn items<T: Send + Sync + 'static>(
    found: Vec<&Arc<T>>,
    render: impl Fn(&T) -> Value + Send + 'static,
) -> Items {
    let found: Vec<_> = found.into_iter().cloned().collect();
    Box::new(found.into_iter().map(move |row| render(&row)))
}

fn named<'a, T: Record>(table: &'a Table<T>, filters: &Filters) -> Vec<&'a Arc<T>> {
    let mut labels = filters.labels("label");
    if T::KIND == cluster_state::Kind::Service {
        wire::labels::escape(&mut labels);
    }
    let common = CommonFilters {
        names: filters.get("names"),
        name_prefixes: filters.get("name"),
        id_prefixes: filters.get("id"),
        labels: Some(&labels),
    };
    common.select(table)
}

fn nodes(state: &State, filters: Filters) -> Result<Vec<&Arc<Node>>> {
    let filters = filters.only("id label membership name node.label role")?;
    let filters = api::list_nodes_request::Filters {
        names: Vec::new(),
        name_prefixes: filters.get("name").to_vec(),
        id_prefixes: filters.get("id").to_vec(),
        labels: filters.labels("label"),
        node_labels: filters.labels("node.label"),
        roles: filters.enums("role", api::NodeRole::from_str_name)?,
        memberships: filters.enums("membership", api::node_spec::Membership::from_str_name)?,
    };
    Ok(control::node::list(state, &filters))
}

/// Returns the runtimes to list, which is only `container` unless a filter names others. The Docker
/// CLI crashes on objects without a `ContainerSpec`.
fn runtimes(filters: &Filters) -> Vec<String> {
    match filters.get("runtime") {
        [] => vec!["container".to_owned()],
        asked => asked.to_vec(),
    }
}

fn services(state: &State, filters: Filters) -> Result<Vec<&Arc<Service>>> {
    let filters = filters.only("id label mode name runtime")?;
    let runtimes = runtimes(&filters);
    let mut found = named(state.services(), &filters);
    found.retain(|s| {
        filters.allows("mode", s.spec.mode.name())
            && runtimes.iter().any(|r| r == runtime_name(&s.spec))
    });
    Ok(found)
}

fn task_filter(state: &State, filters: Filters) -> Result<TaskFilter> {
    let filters = filters.only("desired-state id label name node runtime service _up-to-date")?;
    Ok(TaskFilter::new(api::list_tasks_request::Filters {
        names: Vec::new(),
        name_prefixes: filters.get("name").to_vec(),
        id_prefixes: filters.get("id").to_vec(),
        labels: filters.labels("label"),
        service_ids: ids(state.services(), filters.get("service"))?,
        node_ids: ids(state.nodes(), filters.get("node"))?,
        desired_states: filters.enums("desired-state", api::TaskState::from_str_name)?,
        up_to_date: !filters.get("_up-to-date").is_empty(),
        runtimes: runtimes(&filters),
    }))
}

fn ids<T: Record>(table: &Table<T>, wanted: &[String]) -> Result<Vec<String>> {
    let ids = wanted.iter().map(|name| Ok(find::object(table, name)?.id()));
    let ids: BTreeSet<_> = ids.collect::<Result<_>>()?;
    Ok(ids.iter().map(ToString::to_string).collect())
}

/// Returns whether this is a terminal task of a removed service. `docker stack rm --detach=false`
/// hangs if it sees such a task and the task then disappears.
fn is_leftover(state: &State, task: &Task) -> bool {
    let is_removed = |id| !state.services().contains(id);
    task.status.state.is_terminal() && task.service_id.is_some_and(is_removed)
}

fn service(state: &State, stored: &Service, mut service: api::Service) -> Fields {
    let endpoint = service.endpoint.get_or_insert_default();
    endpoint.virtual_ips.extend(mesh_addresses::virtual_ip(state, stored));

    // The Docker CLI always sets these fields, and Traefik skips services without them.
    endpoint.spec.get_or_insert_default();
    for spec in service.spec.iter_mut().chain(&mut service.previous_spec) {
        image_tag::show_as_sent(spec);
        spec.endpoint.get_or_insert_default();
        let task = spec.task.get_or_insert_default();
        fill(task);
        // Docker 29 reads networks only from the task template, and would drop them in an update.
        if task.networks.is_empty() {
            task.networks.clone_from(&spec.networks);
        }
    }

    let mut shown = show::service::service(&service);
    for (key, spec) in [("Spec", &service.spec), ("PreviousSpec", &service.previous_spec)] {
        if let Some(spec) = spec.as_ref().and_then(as_sent) {
            shown = shown.with(key, spec);
        }
    }
    shown
}

/// Renders a spec that has only one of `Limits` and `Reservations`, omitting the other.
fn as_sent(spec: &api::ServiceSpec) -> Option<Value> {
    let stored = spec.task.as_ref()?.resources.as_ref()?;
    let unsent = match (&stored.limits, &stored.reservations) {
        (Some(_), None) => "Reservations",
        (None, Some(_)) => "Limits",
        _ => return None,
    };
    let mut shown = show::service::spec(spec).done();
    let resources = shown.pointer_mut("/TaskTemplate/Resources")?.as_object_mut()?;
    resources.retain(|key, value| key != unsent || printed(value) != json!({}));
    Some(shown)
}

/// Removes the output of health checks from a task or a service, for a read-only socket.
pub fn redact_health_output(mut object: Value) -> Value {
    for path in ["/Status/Err", "/Status/Message", "/UpdateStatus/Message"] {
        if let Some(Value::String(text)) = object.pointer_mut(path) {
            remove_health_output(text);
        }
    }
    object
}

/// Adds the empty objects that the docker command sends and that are not stored.
fn fill(spec: &mut api::TaskSpec) {
    spec.placement.get_or_insert_default();
    if let Some(api::task_spec::Runtime::Container(container)) = &mut spec.runtime {
        container.dns_config.get_or_insert_default();
    }
}

fn service_status(state: &State, service: &Service) -> Value {
    let counts = TaskCounts::of(state, service);
    json!({
        "RunningTasks": counts.running,
        "DesiredTasks": counts.desired,
        "CompletedTasks": counts.completed,
    })
}

fn task(state: &State, stored: &Task) -> Value {
    let mut task = api::Task::from(stored);
    let service_labels = &stored.service_annotations().labels;
    image_tag::show_task_as_sent(service_labels, task.spec.get_or_insert_default());
    task.networks.extend(mesh_addresses::attachment(state, stored));

    let status = task.status.get_or_insert_default();
    // A stock engine reports the phrase itself.
    if stored.status.reason() == Some(types::TaskReason::Unhealthy)
        && !status.err.contains(phrases::UNHEALTHY)
    {
        status.err = format!("{} ({})", status.err, phrases::UNHEALTHY);
    }

    status.port_status.get_or_insert_default();
    fill(task.spec.get_or_insert_default());
    show::task::task(&task).done()
}

fn secret(secret: &Secret) -> Value {
    let secret = wire::convert::secret_without_data(secret);
    show::begin(&secret.id, secret.meta.as_ref())
        .maybe("Spec", secret.spec.as_ref().map(secret_config::secret_spec))
        .done()
}

fn config(config: &Config) -> Value {
    let config = api::Config::from(config);
    show::begin(&config.id, config.meta.as_ref())
        .maybe("Spec", config.spec.as_ref().map(secret_config::config_spec))
        .done()
}
