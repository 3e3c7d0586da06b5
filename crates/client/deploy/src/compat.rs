//! Fallbacks for older leaders, and for the services that older releases have deployed.

use compose::{EXTERNAL_LABEL, STACK_LABEL};
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::{network, out};
use types::compat::rejects_attachable;
use types::naming::RESOLVE_STARTING_LABEL;
use wire::api::{Mount, NetworkSpec, ServiceSpec, TaskSpec};

use crate::preserve::normalized;

/// Creates a network, but not as attachable if the leader is too old for that: many stack files ask
/// for it and never use it.
pub(crate) async fn create_network(client: &Client, mut spec: NetworkSpec) -> Result<String> {
    match network::create(client, spec.clone()).await {
        Err(refusal) if rejects_attachable(&refusal.to_string()) => {
            out::note("attachable is left out: the leader runs swarmd 0.1.0");
            spec.attachable = false;
            network::create(client, spec).await
        }
        made => made,
    }
}

/// Keeps the log driver that release 0.1.0 stored for options without one, so that the same file
/// replaces no task.
pub(crate) fn keep_implied_log_driver(old: &TaskSpec, new: &mut TaskSpec) {
    if let (Some(old), Some(new)) = (&old.log_driver, &mut new.log_driver)
        && new.name.is_empty()
        && old.name == "json-file"
        && old.options == new.options
    {
        new.name.clone_from(&old.name);
    }
}

/// Leaves out the labels that earlier releases did not set, until the tasks are replaced anyway.
pub(crate) fn defer_new_labels(before: &ServiceSpec, spec: &mut ServiceSpec) {
    if normalized(spec).map(|spec| spec.task) != normalized(before).map(|old| old.task) {
        return;
    }

    // Without this record, the next deploy from another directory would leave the data behind.
    let mut sources =
        spec.annotations.iter().filter_map(|new| new.labels.get(compose::SOURCES_LABEL));
    let names_project_path = sources.any(|json| json.contains(r#"":"./"#));

    for key in [RESOLVE_STARTING_LABEL, compose::SOURCES_LABEL] {
        let is_urgent = names_project_path && key == compose::SOURCES_LABEL;
        if !is_urgent && !before.annotations.iter().any(|old| old.labels.contains_key(key)) {
            spec.annotations.get_or_insert_default().labels.remove(key);
        }
    }
    crate::joining::defer_mark(before, spec);
}

/// Returns the volume labels that the release which deployed these mounts may not have set.
pub(crate) fn labels_to_ignore(deployed: &[Mount]) -> &'static [&'static str] {
    let mut options = deployed.iter().flat_map(|mount| &mount.volume_options);
    if options.any(|volume| volume.labels.contains_key(EXTERNAL_LABEL)) {
        &[STACK_LABEL]
    } else {
        &[STACK_LABEL, EXTERNAL_LABEL]
    }
}

/// Returns a comparison key that ignores labels which earlier releases did not set. The volume
/// already exists, so replacing the tasks would not add them.
pub(crate) fn without_labels(mount: &Mount, labels: &[&str]) -> String {
    let mut mount = mount.clone();
    let options = mount.volume_options.get_or_insert_default();
    options.labels.retain(|key, _| !labels.contains(&key.as_str()));
    format!("{mount:?}")
}
