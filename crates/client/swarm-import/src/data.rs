//! Makes an imported service wait for its data, which stays on the machines of the swarm.

use std::collections::BTreeSet;

use docker_cli::spec::build::container_mut;
use types::claim::EXTERNAL_LABEL;
use types::container::{Mount, MountKind};
use types::host_path;
use wire::api;
use wire::api::service_spec::Mode;

use crate::plan::Item;
use crate::source::{Swarm, text};

/// Keeps the tasks of a service from creating its volumes, and from running on a machine other than
/// the one that has its data. Other machines may have older copies under the same names.
pub(crate) fn wait_for(
    swarm: &Swarm,
    spec: &mut api::ServiceSpec,
    item: &mut Item,
) -> Result<(), String> {
    // Each task of a global service uses the data of its own machine.
    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    let task = spec.task.get_or_insert_default();

    let mut has_local_data = false;
    for given in &mut container_mut(task).map_err(|error| error.to_string())?.mounts {
        let Ok(mount) = Mount::try_from(given.clone()) else { continue };
        let is_local = is_local_volume(&mount) || writes_host_path(&mount);
        if is_local_volume(&mount) && !is_global {
            let labels = &mut given.volume_options.get_or_insert_default().labels;
            labels.insert(EXTERNAL_LABEL.to_owned(), true.to_string());
            item.note(format!("it waits for a node that has volume {}", mount.source));
        } else if mount.is_network_storage() && !mount.readonly {
            item.note(format!("it writes to {} while its tasks in the swarm run on", mount.source));
        }
        has_local_data |= is_local && !is_global;
    }
    if !has_local_data {
        return Ok(());
    }

    let machines = Vec::from_iter(machines_of(swarm, &item.id));
    if let [machine] = machines[..] {
        let constraint = format!("node.hostname=={machine}");
        let constraints = &mut task.placement.get_or_insert_default().constraints;
        if !constraints.iter().any(|other| other.replace(' ', "") == constraint) {
            item.note(format!("its data is on {machine}, so it gets the constraint {constraint}"));
            constraints.push(constraint);
        }
    } else if !machines.is_empty() {
        item.note(format!("its replicas may have separate data on {}", machines.join(", ")));
    }
    Ok(())
}

/// Whether a mount is a volume on a machine's disk, whose name is the same for the next task.
fn is_local_volume(mount: &Mount) -> bool {
    let name = mount.source.replace("{{.Task.Slot}}", "1").replace("{{.Service.Name}}", "service");
    mount.kind == MountKind::Volume
        && types::claim::is_volume_name(&name)
        && mount.local_options().is_none()
        && !mount.is_network_storage()
}

fn writes_host_path(mount: &Mount) -> bool {
    let path = match mount.kind {
        MountKind::Bind => Some(mount.source.as_str()),
        _ => mount.host_path(),
    };
    let holds_data = |path| !host_path::is_system(path) && !host_path::is_disposable(path);
    !mount.readonly && path.is_some_and(holds_data)
}

/// Returns the host names of the machines on which the swarm runs the tasks of a service.
fn machines_of<'a>(swarm: &'a Swarm, service_id: &str) -> BTreeSet<&'a str> {
    let tasks = swarm.tasks.iter().filter(|task| text(&task["ServiceID"]) == service_id);
    tasks
        .filter_map(|task| swarm.nodes.iter().find(|node| node["ID"] == task["NodeID"]))
        .filter_map(|node| node["Description"]["Hostname"].as_str())
        .collect()
}
