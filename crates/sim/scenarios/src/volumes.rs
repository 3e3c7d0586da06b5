//! The commands for volumes.

use control::volume;
use types::container::{Mount, MountKind};
use types::host_path;
use wire::swarm::v1 as pb;

use crate::command::edit;
use crate::parse::{number, pair};
use crate::{World, show};

type Outcome = Result<String, String>;

/// Parses a mount such as `data,pin=false,ro`. In the volume name, `SLOT` stands for
/// `{{.Task.Slot}}` and `NODE` for `{{.Node.ID}}`. A name that begins with `/` is a host path,
/// which is a bind mount unless it has a label.
pub(crate) fn mount(word: &str) -> Mount {
    let mut parts = word.split(',');
    let name = parts.next().unwrap_or_default();
    let mut mount = Mount {
        kind: MountKind::Volume,
        source: name.replace("SLOT", "{{.Task.Slot}}").replace("NODE", "{{.Node.ID}}"),
        target: format!("/{}", name.trim_start_matches('/')),
        ..Mount::default()
    };
    for part in parts {
        let options = mount.volume.get_or_insert_default();
        match pair(part) {
            ("ro", _) => mount.readonly = true,
            ("nfs", _) => {
                let driver = options.driver.get_or_insert_default();
                driver.name = "local".to_owned();
                driver.options.insert("type".to_owned(), "nfs".to_owned());
            }
            (key, value) => _ = options.labels.insert(format!("swarm.volume.{key}"), value.into()),
        }
    }
    if name.starts_with('/') { of_host_path(mount) } else { mount }
}

fn of_host_path(mut mount: Mount) -> Mount {
    mount.volume.take_if(|options| options.labels.is_empty());
    match &mut mount.volume {
        Some(options) => {
            let driver = options.driver.get_or_insert_default();
            driver.options = host_path::driver_options(&mount.source);
            mount.source = host_path::volume_name(&mount.source);
        }
        None => mount.kind = MountKind::Bind,
    }
    mount
}

/// Runs `volume …`.
pub(crate) fn run(world: &mut World, words: &[String]) -> Outcome {
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    match words[..] {
        ["ls"] => return Ok(list(world)),
        ["report", node, ref names @ ..] => report(world, node, names)?,
        ["pin", name, node, ref flags @ ..] => {
            let slot = flags.iter().find_map(|flag| flag.strip_prefix("slot="));
            let request = pb::PinVolumeRequest {
                name: name.to_owned(),
                node_id: show::node(world, node)?.id.to_string(),
                slot: slot.map_or(Ok(0), number)?,
                allow_empty: flags.contains(&"allow-empty"),
                all_slots: flags.contains(&"all-slots"),
            };
            edit(world, |draft, entropy| volume::pin(draft, &request, entropy))?;
        }
        ["rm", name, ref flags @ ..] => {
            let request = pb::ReleaseVolumeRequest {
                name: name.to_owned(),
                force: flags.contains(&"force"),
                ..<_>::default()
            };
            edit(world, |draft, _| volume::release(draft, &request))?;
        }
        _ => return Err("takes ls, policy, report, pin or rm".to_owned()),
    }
    world.settle()?;
    Ok(String::new())
}

fn report(world: &mut World, node: &str, names: &[&str]) -> Result<(), String> {
    let node = show::node(world, node)?.id;
    let mut request = pb::ReportVolumesRequest::default();
    for name in names {
        match name.strip_suffix(",nfs") {
            Some(name) => request.shared.push(name.to_owned()),
            None => request.local.push((*name).to_owned()),
        }
    }
    edit(world, |draft, _| volume::report(draft, node, request))
}

fn list(world: &World) -> String {
    let mut text = String::new();
    for mut volume in volume::list(&world.state, &<_>::default()) {
        volume.locations.sort_by(|a, b| a.hostname.cmp(&b.hostname));
        for at in &volume.locations {
            let (name, node, status, slots) = (&volume.name, &at.hostname, at.status(), &at.slots);
            text.push_str(&format!("{name} on {node}: {status:?} {slots:?}\n"));
        }
        for problem in &volume.problems {
            text.push_str(&format!("{}: {}\n", problem.kind, problem.message));
        }
    }
    text
}

/// Prints the volumes that a task's node must not create.
pub(crate) fn must_exist(world: &World, task: &str) -> Outcome {
    let task = show::task(world, task)?;
    Ok(volume_claims::must_exist(&world.state, task).join(" "))
}
