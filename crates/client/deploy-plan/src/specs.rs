//! Completes the spec of a service: the spec of the files, with what depends on the cluster.

use compose::Pull;
use wire::api::container_spec::PullOptions;
use wire::api::{Service, ServiceSpec};

use crate::planner::Draft;
use crate::preserve::{self, Kept, stored_specs};
use crate::spec::{container_mut, labels_mut};
use crate::{Result, identity, image_volumes, joining, places, rollout};

/// Returns the specs of all services, in the order of the stack.
pub(crate) fn complete_all(draft: &Draft<'_>) -> Result<Vec<ServiceSpec>> {
    let services = draft.stack.services.iter();
    services
        .map(|service| complete(draft, service, draft.existing.services.get(&service.name)))
        .collect()
}

/// Returns the spec that replaces that of `before`, or that creates the service.
pub(crate) fn complete(
    draft: &Draft<'_>,
    service: &compose::Service,
    before: Option<&Service>,
) -> Result<ServiceSpec> {
    let stack = &draft.stack;
    let options = draft.request.options;
    let deployed = before.and_then(|service| service.spec.as_ref());

    let mut spec = service.spec.clone();
    set_image(draft, service, &mut spec)?;
    for attachment in &mut spec.task.get_or_insert_default().networks {
        if let Some(network) = draft.existing.networks.get(&attachment.target) {
            attachment.target.clone_from(&network.id);
        }
    }
    draft.files.bind(&mut spec);

    let first_node = draft.first_nodes.get(&service.name).map(String::as_str);
    places::name_first_node(&mut container_mut(&mut spec)?.mounts, deployed, first_node, options);
    identity::set(stack, service, options, deployed, &mut spec)?;
    image_volumes::label_new(options, deployed, &mut spec)?;
    label_service(draft, service, &mut spec);

    // Undo the differences that are not worth new tasks.
    if let Some(deployed) = deployed {
        let image = &draft.images[&service.name];
        let kept = Kept {
            image: !image.is_looked_up && !image.pinned.is_stored(),
            credentials: !options.with_registry_auth,
        };
        preserve::keep(kept, deployed, &mut spec)?;
        image_volumes::label_with_new_tasks(options, deployed, &mut spec)?;
        if !options.force {
            stored_specs::defer_new_labels(deployed, &mut spec);
        }
    }

    if options.is_compose() {
        rollout::set_defaults(&mut spec, service.has_update_policy, deployed);
    }
    preserve::label_approval(before, &mut spec, !stack.has_unapproved_variables);
    Ok(spec)
}

fn set_image(draft: &Draft<'_>, service: &compose::Service, spec: &mut ServiceSpec) -> Result<()> {
    let options = draft.request.options;
    let image = &draft.images[&service.name];
    image.pinned.apply(spec)?;

    // A platform in the file takes precedence over the platforms of the image.
    let declared = service.spec.task.as_ref().and_then(|task| task.placement.as_ref());
    if declared.is_some_and(|placement| !placement.platforms.is_empty()) {
        spec.task.get_or_insert_default().placement = declared.cloned();
    }

    let container = container_mut(spec)?;
    container.pull_options = image.login.clone().map(|registry_auth| PullOptions { registry_auth });

    // The flag overrides `pull_policy: never`.
    if service.pull == Some(Pull::Never) && options.pull.is_some_and(|pull| pull != Pull::Never) {
        container.labels.remove(&run_options::label("pull"));
    }
    Ok(())
}

/// Passes the settings of the project on to the leader. These labels replace no task.
fn label_service(draft: &Draft<'_>, service: &compose::Service, spec: &mut ServiceSpec) {
    let stack = &draft.stack;
    let options = draft.request.options;

    if image_volumes::are_kept(options, spec)
        && let Some(backup) = stack.backup_label()
    {
        labels_mut(spec).insert(types::backup::PROJECT_LABEL.to_owned(), backup);
    }

    // Keep default backups off the data that has no label to say so.
    if let Some(paths) = stack.backup_exclusions(service) {
        let list = labels_mut(spec).entry(types::backup::EXCLUDE_LABEL.to_owned()).or_default();
        *list = if list.is_empty() { paths } else { format!("{list},{paths}") };
    }

    // A label that the file sets takes precedence over the top-level `x-replicated`.
    for (key, value) in stack.coverage_labels(service) {
        labels_mut(spec).entry(key.to_owned()).or_insert(value);
    }

    joining::mark_as_checked(spec);
    if options.is_compose()
        && let Some(sources) = stack.sources_label(&service.spec)
    {
        labels_mut(spec).insert(compose::SOURCES_LABEL.to_owned(), sources);
    }
}
