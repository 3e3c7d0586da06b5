//! Records on a claim how a stack has used its data, when a service stops mounting it.
//!
//! `compose down` removes the specs and the releases of a project, but not its data. The next
//! `compose up` needs to know which image has written that data, and which path of the compose file
//! it belongs to. The record is deleted with the claim. See `design/admission.md`.

use std::collections::BTreeMap;

use cluster_state::State;
use types::claim::{FormerWriter, SOURCES_LABEL};
use types::naming::STACK_LABEL;
use types::seed::DIRECTORY_LABEL;
use types::{Claim, ServiceSpec};
use volume_claims::continuity::written_mounts;
use volume_claims::upgrades::{image_of, is_older_version, is_same_repository};

use super::ServiceChange;
use super::left_data::{volume_names, written_volumes};

/// The limits of one claim's records, and of the claims that one change records. They keep the
/// removal of any service within the size of a transaction.
const WRITERS_MAX: usize = 4;
const WRITER_BYTES_MAX: usize = 1_024;
const CLAIMS_MAX: usize = 100;

/// Returns the claims whose former writers differ after a change.
pub(super) fn changed_claims(state: &State, change: &ServiceChange<'_>) -> Vec<Claim> {
    let used_before = written_volumes(state, change.old);
    let used_after = written_volumes(state, change.new);
    if used_before == used_after && change.old.map(image_of) == change.new.map(image_of) {
        return Vec::new();
    }

    let claims = used_before.union(&used_after).flat_map(|volume| state.claims_of(volume));
    let changed = claims.filter_map(|claim| {
        let mut writers = claim.former_writers.clone();

        // A new service leaves the records alone, because they tell that its start is an upgrade.
        if let Some(old) = change.old
            && used_before.contains(&claim.volume)
        {
            writers.retain(|writer| !is_superseded(&writer.image, image_of(old)));
        }
        if claim.created && !used_after.contains(&claim.volume) {
            writers.retain(|writer| writer.service != change.name);
            writers.extend(describe(state, change, &claim.volume));
            writers.drain(..writers.len().saturating_sub(WRITERS_MAX));
        }

        (writers != claim.former_writers)
            .then(|| Claim { former_writers: writers, ..Claim::clone(claim) })
    });
    changed.take(CLAIMS_MAX).collect()
}

/// Returns whether a return to the recorded image could be a downgrade from `current`.
fn is_superseded(recorded: &str, current: &str) -> bool {
    recorded != current
        && is_same_repository(recorded, current)
        && !is_older_version(current, recorded)
}

/// Returns the record for a volume that the service gives up, if a later deploy can use one.
fn describe(state: &State, change: &ServiceChange<'_>, volume: &str) -> Option<FormerWriter> {
    let old = change.old?;
    let mount = written_mounts(old)
        .find(|mount| volume_names(state, mount).iter().any(|name| name == volume));
    let project_path = mount.and_then(|mount| mount.volume_label(DIRECTORY_LABEL));
    let mut writer = FormerWriter {
        stack: old.annotations.labels.get(STACK_LABEL)?.clone(),
        service: change.name.to_owned(),
        source: project_path.unwrap_or_default().to_owned(),
        ..FormerWriter::default()
    };

    // A user who edits a mount has chosen other data. Only a path in the project keeps its meaning.
    if change.new.is_none() {
        image_of(old).clone_into(&mut writer.image);
        if let Some(bind) = mount.cloned().and_then(|mount| mount.original_bind()) {
            writer.source = source_of(old, &bind.source).unwrap_or_default();
            writer.host_path = bind.source;
        } else if let Some(project_path) = project_path {
            writer.host_path = absolute_source_of(old, project_path).unwrap_or_default();
        }
    } else if project_path.is_none() {
        return None;
    }

    let texts = [&writer.stack, &writer.image, &writer.source, &writer.host_path];
    let bytes: usize = texts.into_iter().map(String::len).sum();
    (bytes <= WRITER_BYTES_MAX).then_some(writer)
}

/// Returns what the compose file had written for a host path, unless it was the path itself.
fn source_of(spec: &ServiceSpec, host_path: &str) -> Option<String> {
    meanings(spec)?.into_iter().find_map(|(source, path)| (path == host_path).then_some(source))
}

/// Returns the absolute path by which the compose file has named a path of the project, if it has.
/// The file may have named only something inside it.
fn absolute_source_of(spec: &ServiceSpec, project_path: &str) -> Option<String> {
    meanings(spec)?.into_iter().find_map(|(source, meaning)| {
        let inside = meaning.strip_prefix(project_path)?;
        let root = source.trim_end_matches('/').strip_suffix(inside)?;
        let is_whole_name = inside.is_empty() || inside.starts_with('/');
        (is_whole_name && root.starts_with('/')).then(|| root.to_owned())
    })
}

/// Returns what each source of the compose file stands for.
fn meanings(spec: &ServiceSpec) -> Option<BTreeMap<String, String>> {
    serde_json::from_str(spec.annotations.labels.get(SOURCES_LABEL)?).ok()
}

/// Returns whether a removed service has written the data of a spec with a later version of its
/// image.
pub fn had_later_image(state: &State, spec: &ServiceSpec) -> bool {
    written_volumes(state, Some(spec))
        .iter()
        .flat_map(|volume| state.claims_of(volume))
        .flat_map(|claim| &claim.former_writers)
        .any(|writer| is_older_version(image_of(spec), &writer.image))
}

/// Returns whether two versions of a claim differ in their former writers, and in nothing else.
pub fn is_only_difference(old: &Claim, new: &Claim) -> bool {
    let former_writers = new.former_writers.clone();
    old.former_writers != former_writers
        && *new == Claim { meta: new.meta, former_writers, ..old.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_the_project_remembers_the_absolute_source_that_named_it() {
        let mut spec = ServiceSpec::default();
        let sources = r#"{"/srv/a/db/": "./db", "/srv/a/files/x": "./files/x", "~/b": "/root/b"}"#;
        spec.annotations.labels.insert(SOURCES_LABEL.to_owned(), sources.to_owned());

        assert_eq!(absolute_source_of(&spec, "./db").as_deref(), Some("/srv/a/db"));
        assert_eq!(absolute_source_of(&spec, "./files").as_deref(), Some("/srv/a/files"));
        assert_eq!(absolute_source_of(&spec, "./file"), None);
    }
}
