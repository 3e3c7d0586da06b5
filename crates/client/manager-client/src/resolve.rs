//! Finds objects by ID, name or unique ID prefix.

use wire::api::{self, list_tasks_request::Filters as TaskFilters};

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// An object that can be found by ID or name.
pub trait Named {
    /// The object type's name in messages.
    const KIND: &'static str;
    /// Id.
    fn id(&self) -> &str;
    /// Name.
    fn name(&self) -> &str;
}

macro_rules! named {
    ($type:ty, $kind:literal, $name:expr) => {
        impl Named for $type {
            const KIND: &'static str = $kind;
            fn id(&self) -> &str {
                &self.id
            }
            fn name(&self) -> &str {
                let name: fn(&$type) -> Option<&String> = $name;
                name(self).map_or("", String::as_str)
            }
        }
    };
}

macro_rules! annotated {
    ($type:ty, $kind:literal) => {
        named!($type, $kind, |o| Some(&o.spec.as_ref()?.annotations.as_ref()?.name));
    };
}

annotated!(api::Service, "service");
annotated!(api::Secret, "secret");
annotated!(api::Config, "config");
annotated!(api::Network, "network");
named!(api::Node, "node", |o| Some(&o.description.as_ref()?.hostname));
named!(api::Task, "task", |o| Some(&o.annotations.as_ref()?.name));

/// Returns the best match for `wanted`: by ID, then by name, then by ID prefix.
///
/// # Errors
/// Fails unless exactly one object matches. An ambiguity error lists the matches.
pub fn choose<T: Named>(wanted: &str, found: Vec<T>) -> Result<T> {
    let chosen = docker_json::names::choose(T::KIND, wanted, found, |o| (o.id(), o.name()));
    let chosen = chosen.map_err(|several| CliError::Failed(several.to_string()))?;
    chosen.ok_or_else(|| CliError::NoSuch { kind: T::KIND, wanted: wanted.to_owned() })
}

// Defines a function that lists objects by name and by ID prefix, and chooses the best match.
// `$field` is the list in the response, and `$unset` an extra request field that stays `None`.
macro_rules! lookup {
    (
        $(#[$doc:meta])* $name:ident, $type:ty, $list:ident, $request:ident, $filters:ident,
        $field:ident $(, $unset:ident)?
    ) => {
        $(#[$doc])*
        pub async fn $name(client: &Client, wanted: &str) -> Result<$type> {
            use api::$filters::Filters;
            let attempt = format!("look up {} {wanted}", <$type>::KIND);
            let mut found = Vec::new();
            for filters in [
                Filters { names: vec![wanted.to_owned()], ..Filters::default() },
                Filters { id_prefixes: vec![wanted.to_owned()], ..Filters::default() },
            ] {
                let request = api::$request { filters: Some(filters) $(, $unset: None)? };
                let listed = call(&attempt, client.control().$list(request)).await?.$field;
                found.extend(listed);
            }
            found.sort_by(|a, b| a.id.cmp(&b.id));
            found.dedup_by(|a, b| a.id == b.id);
            choose(wanted, found)
        }
    };
}

lookup!(
    /// Finds a service.
    ///
    /// # Errors
    /// Fails unless exactly one matches.
    service,
    api::Service,
    list_services,
    ListServicesRequest,
    list_services_request,
    services
);
lookup!(
    /// Finds a secret.
    ///
    /// # Errors
    /// Fails unless exactly one matches.
    secret,
    api::Secret,
    list_secrets,
    ListSecretsRequest,
    list_secrets_request,
    secrets
);
lookup!(
    /// Finds a config.
    ///
    /// # Errors
    /// Fails unless exactly one matches.
    config,
    api::Config,
    list_configs,
    ListConfigsRequest,
    list_configs_request,
    configs
);
lookup!(
    /// Finds a network.
    ///
    /// # Errors
    /// Fails unless exactly one matches.
    network,
    api::Network,
    list_networks,
    ListNetworksRequest,
    list_networks_request,
    networks,
    appdata
);
lookup!(
    /// Finds a node by host name or ID.
    ///
    /// # Errors
    /// Fails unless exactly one matches.
    other_node,
    api::Node,
    list_nodes,
    ListNodesRequest,
    list_nodes_request,
    nodes
);

/// Finds a node by host name or ID. `self` means the connected manager.
///
/// # Errors
/// Fails unless exactly one matches.
pub async fn node(client: &Client, wanted: &str) -> Result<api::Node> {
    if wanted != "self" {
        return other_node(client, wanted).await;
    }
    let request = wire::swarm::v1::StatusRequest {};
    let status = call("find out which node this is", client.cluster().status(request)).await?;
    other_node(client, &status.node_id).await
}

/// Finds a task by ID or ID prefix, or the newest task of `SERVICE.SLOT`. The slots of global
/// services are node IDs.
///
/// # Errors
/// Fails unless exactly one matches.
pub async fn task(client: &Client, wanted: &str) -> Result<api::Task> {
    match wanted.split_once('.') {
        Some((name, slot)) if !slot.contains('.') => newest_of_slot(client, name, slot).await,
        _ => {
            // A full task name, `SERVICE.SLOT.ID`, ends with the ID.
            let id = wanted.rsplit('.').next().unwrap_or(wanted);
            let filters =
                TaskFilters { id_prefixes: vec![id.to_owned()], ..TaskFilters::default() };
            choose(id, tasks(client, wanted, filters).await?)
        }
    }
}

/// The result of [`service_or_task`].
pub enum ServiceOrTask {
    /// A service.
    Service(Box<api::Service>),
    /// A task.
    Task(Box<api::Task>),
}

/// Finds a service, or else a task.
///
/// # Errors
/// Fails if neither exists or the reference is ambiguous.
pub async fn service_or_task(client: &Client, wanted: &str) -> Result<ServiceOrTask> {
    match service(client, wanted).await {
        Err(CliError::NoSuch { .. }) => {}
        found => return Ok(ServiceOrTask::Service(Box::new(found?))),
    }
    match task(client, wanted).await {
        Err(CliError::NoSuch { .. }) => {
            Err(CliError::NoSuch { kind: "service or task", wanted: wanted.to_owned() })
        }
        found => Ok(ServiceOrTask::Task(Box::new(found?))),
    }
}

async fn newest_of_slot(client: &Client, name: &str, slot: &str) -> Result<api::Task> {
    let service = service(client, name).await?;
    // Logs show only a prefix of a node's ID. A number must match exactly: slot 1 is not slot 10.
    let end = if slot.parse::<u64>().is_ok() { "." } else { "" };
    // Filter on the manager, because the tasks of a large service exceed one response.
    let filters = TaskFilters {
        name_prefixes: vec![format!("{}.{slot}{end}", service.name())],
        service_ids: vec![service.id],
        ..TaskFilters::default()
    };
    let of_slot = tasks(client, &format!("{name}.{slot}"), filters).await?;
    let newest = of_slot.into_iter().max_by_key(|t| {
        let created = t.meta.as_ref().and_then(|m| m.created_at);
        created.map(|at| (at.seconds, at.nanos))
    });
    newest.ok_or_else(|| CliError::Failed(format!("service {name} has no task in slot {slot}")))
}

async fn tasks(client: &Client, wanted: &str, filters: TaskFilters) -> Result<Vec<api::Task>> {
    let attempt = format!("look up task {wanted}");
    let request = api::ListTasksRequest { filters: Some(filters) };
    let listed = call(&attempt, client.control().list_tasks(request)).await?;
    Ok(listed.tasks)
}

/// Returns the cluster object.
///
/// # Errors
/// Fails if the request fails.
pub async fn current_cluster(client: &Client) -> Result<api::Cluster> {
    let request = api::ListClustersRequest::default();
    let listed = call("read the settings", client.control().list_clusters(request)).await?;
    let missing = || CliError::NoSuch { kind: "cluster", wanted: "default".into() };
    listed.clusters.into_iter().next().ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services(pairs: &[(&str, &str)]) -> Vec<api::Service> {
        let service = |(id, name): &(&str, &str)| api::Service {
            id: (*id).into(),
            spec: Some(api::ServiceSpec {
                annotations: Some(api::Annotations { name: (*name).into(), ..<_>::default() }),
                ..<_>::default()
            }),
            ..<_>::default()
        };
        pairs.iter().map(service).collect()
    }

    #[test]
    fn prefers_id_then_name_then_id_prefix() {
        let all = [("abc1", "web"), ("abc2", "abc1"), ("web9", "db")];
        assert_eq!(choose("abc1", services(&all)).unwrap().name(), "web");
        assert_eq!(choose("web", services(&all)).unwrap().id(), "abc1");
        assert_eq!(choose("web9", services(&all)).unwrap().name(), "db");
        assert_eq!(choose("w", services(&all)).unwrap().id(), "web9");
        assert_eq!(choose("DB", services(&all)).unwrap().id(), "web9");
    }

    #[test]
    fn several_candidates_are_listed() {
        let error = choose("abc", services(&[("abc1", "web"), ("abc2", "db")])).unwrap_err();
        assert_eq!(
            error.to_string(),
            "service abc is ambiguous (2 matches): abc1 (web), abc2 (db); use an id"
        );
        let error = choose("abc", services(&[("abc1", ""), ("abc2", "")])).unwrap_err();
        assert!(error.to_string().contains(": abc1, abc2; use"), "{error}");
        let error = choose("x", services(&[])).unwrap_err();
        assert_eq!(error.to_string(), "no such service: x");
    }
}
