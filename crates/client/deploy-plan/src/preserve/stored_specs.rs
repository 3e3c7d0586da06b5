//! Keeps a deploy from replacing tasks whose spec has the form of an earlier release.
//!
//! The file is unchanged in each case, so a restart, of a database for example, would gain nothing.

use compose::{EXTERNAL_LABEL, STACK_LABEL};
use types::naming::RESOLVE_STARTING_LABEL;
use wire::api::{Mount, ServiceSpec, TaskSpec};

use crate::spec::normalized;

/// Keeps the log driver of a service whose file has only log options.
///
/// Stored by 0.1.0, which named the driver then.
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
