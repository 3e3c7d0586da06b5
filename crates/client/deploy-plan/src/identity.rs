//! Gives a service with data of its own the network identity that it has under Docker Compose.
//!
//! Databases store their host name, and bind to the address that their service's name resolves to.
//! A new service therefore gets a host name for each slot and, with one replica, no virtual IP. A
//! label records that choice, so that later deploys change neither. See
//! `design/decisions/0367-choose-network-identity-when-a-service-is-created.md`.

use compose::Stack;
use types::ServiceMode;
use types::network_identity::{LABEL, Setting, is_on_cluster_network};
use types::service::{ResolutionMode, UpdateOrder};
use volume_claims::continuity::{Place, writes, written_mounts};
use volume_claims::databases::is_database;
use wire::api::{ServiceSpec, endpoint_spec};

use crate::spec::{container_mut, decode_declared, label, labels_mut};
use crate::{Options, Result};

/// Leaves room for the slot in a DNS label of 63 bytes.
const NAME_BYTES_MAX: usize = 56;

/// Adds the settings that a new service needs, or that a deployed one got when it was new.
pub(crate) fn set(
    stack: &Stack,
    service: &compose::Service,
    options: Options,
    deployed: Option<&ServiceSpec>,
    spec: &mut ServiceSpec,
) -> Result<()> {
    // The check of the plan reports an invalid spec, with the name of its service.
    let Ok(declared) = decode_declared(&service.spec) else {
        return Ok(());
    };
    let mut settings = match deployed.and_then(|deployed| deployed.annotations.as_ref()) {
        Some(annotations) => Setting::listed_in(&annotations.labels),
        None if options.is_compose() => settings_for_new(stack, service, &declared),
        None => Vec::new(),
    };
    let had_label = deployed.is_some_and(|old| label(old, LABEL).is_some());
    if (settings.is_empty() && !had_label) || !is_on_cluster_network(&declared) {
        return Ok(());
    }

    // The label stays even if no setting does, because the leader restores a missing one.
    settings.retain(|setting| match setting {
        Setting::DirectAddress => !service.has_endpoint_mode(),
        Setting::Hostname => may_get_hostname(&declared),
    });

    if settings.contains(&Setting::DirectAddress) {
        spec.endpoint.get_or_insert_default().set_mode(endpoint_spec::ResolutionMode::Dnsrr);
    }
    if settings.contains(&Setting::Hostname) {
        container_mut(spec)?.hostname = hostname(&service.name);
    }

    let names: Vec<_> = settings.into_iter().map(Setting::name).collect();
    labels_mut(spec).insert(LABEL.to_owned(), names.join(","));
    Ok(())
}

fn settings_for_new(
    stack: &Stack,
    service: &compose::Service,
    spec: &types::ServiceSpec,
) -> Vec<Setting> {
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return Vec::new();
    };
    // Members get their names from the cluster.
    if types::members::is_member(spec) || !has_own_data(stack, service, spec, replicas) {
        return Vec::new();
    }

    // Only a virtual IP moves clients between tasks that run side by side.
    let starts_first = spec.update.is_some_and(|policy| policy.order == UpdateOrder::StartFirst);
    if replicas > 1 || starts_first || spec.options.autoscale.is_some() {
        vec![Setting::Hostname]
    } else {
        vec![Setting::DirectAddress, Setting::Hostname]
    }
}

/// Returns whether each replica writes data that no other task of the same image writes. Only
/// nodes know the volumes of an image, so a well-known database is assumed to have one.
fn has_own_data(
    stack: &Stack,
    service: &compose::Service,
    spec: &types::ServiceSpec,
    replicas: u64,
) -> bool {
    if written_mounts(spec).next().is_none() || is_database(spec) {
        return is_database(spec);
    }

    let with_same_image: Vec<_> = stack
        .services
        .iter()
        .chain(&stack.unselected)
        .filter(|other| other.image == service.image && other.name != service.name)
        .filter_map(|other| decode_declared(&other.spec).ok())
        .filter(|other| !other.mode.is_job())
        .collect();
    written_mounts(spec).any(|mount| {
        let is_shared_by_replicas = replicas > 1
            && !mount.source.contains("{{")
            && mount.copies() != Some(types::claim::Copies::PerNode);
        !is_shared_by_replicas
            && !with_same_image.iter().any(|other| writes(other, &Place::of(mount)))
    })
}

/// Returns a template for the name that Docker Compose gives the container, such as `shop-db-1`.
/// It must never change, because programs find their data by it.
fn hostname(service: &str) -> String {
    let name = service.replace('_', "-");
    if name.len() <= NAME_BYTES_MAX {
        return name + "-{{.Task.Slot}}";
    }

    // Long names often differ only at their ends.
    format!("{name:.47}-{:08x}", types::hash::fnv1a(service)) + "-{{.Task.Slot}}"
}

/// The engine refuses a host name for a container in another UTS namespace.
fn may_get_hostname(spec: &types::ServiceSpec) -> bool {
    spec.task.container().is_some_and(|container| {
        container.hostname.is_empty() && !container.labels.contains_key(&run_options::label("uts"))
    })
}

/// Returns a spec without the settings that a deploy has chosen for it.
pub(crate) fn without_identity(mut spec: types::ServiceSpec) -> types::ServiceSpec {
    let settings = Setting::listed_in(&spec.annotations.labels);
    spec.annotations.labels.remove(LABEL);

    if settings.contains(&Setting::Hostname)
        && let Some(container) = spec.task.container_mut()
    {
        container.hostname.clear();
    }
    if settings.contains(&Setting::DirectAddress)
        && let Some(endpoint) = &mut spec.endpoint
    {
        endpoint.mode = ResolutionMode::Vip;
    }
    spec
}
