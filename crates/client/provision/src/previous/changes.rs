//! Lists what the next feature level changes in a cluster, before its first node is upgraded.

use std::collections::{BTreeMap, BTreeSet};

use manager_client::client::{Client, call};
use manager_client::default_backups::{self, Volume};
use manager_client::error::Result;
use manager_client::inner_volumes::list_volumes;
use manager_client::list::{self, collect};
use manager_client::out;
use manager_client::previous::OWN_VERSION;
use types::container::MountKind;
use types::{ServiceSpec, level};
use volume_claims::default_backups::{apply_to, are_wanted};
use wire::api::list_tasks_request::Filters;
use wire::api::{Task, TaskState};
use wire::swarm::v1::{
    BackupHealth, GetEncryptionRequest, ListBackupHealthRequest, ListTargetsRequest, LocalVolume,
    TargetSettings, TrafficEncryption, VolumeSize,
};

use crate::cluster;
use crate::session::Session;

/// What changes in every cluster.
const CHANGES: [&str; 5] = [
    "A task waits for its node while that is down, if it writes to a host path or to a volume that \
     only its image declares.",
    "A deploy or rollback that would lose data, close a port or remove a login needs `--accept`.",
    "The next `compose up` opens the ports of databases only on localhost, once you accept that.",
    "Join tokens expire within two days.",
    "A job whose outcome is unknown is not repeated, unless it has a restart policy.",
];

const ENCRYPTION: &str = "The traffic between tasks is encrypted once every node has the kernel's \
                          WireGuard and `wireguard-tools`, and 4790/udp is open between them.";

/// The names of volumes and the host paths that get backups, by the ID of their node.
type NewBackups = BTreeMap<String, BTreeSet<String>>;

/// Prints the changes, unless the cluster already has them. `sessions` are by the ID of their node.
pub(crate) async fn announce(client: &Client, sessions: &BTreeMap<&str, &Session>) -> Result<()> {
    if cluster::status(client).await?.feature_level >= level::NEWEST {
        return Ok(());
    }

    let mut networks = client.networks();
    let request = networks.get_encryption(GetEncryptionRequest {});
    let is_encrypted = call("read the encryption", request).await?.mode() != TrafficEncryption::Off;

    out::note(&format!(
        "The upgrade replaces no task, moves no data and closes no port. Once all managers run \
         {OWN_VERSION} and the feature level has risen, these defaults apply:"
    ));
    for change in CHANGES.into_iter().chain((!is_encrypted).then_some(ENCRYPTION)) {
        out::note(&format!("- {change}"));
    }

    if let Some(target) = default_target(client).await? {
        let volumes = measure(find_new_backups(client).await?, sessions).await;
        if !volumes.is_empty() {
            out::note(&format!("- The target {} backs up all data.", target.name));
            for line in default_backups::describe(&target.cron, volumes) {
                out::note(&format!("  {line}"));
            }
        }
    }

    out::note(
        "The changelog lists every change. To postpone those of the feature level, run `swarmctl \
         cluster update --feature-level hold`.",
    );
    Ok(())
}

/// Returns the target that the leader is going to choose. With several writable ones, it is not
/// known here which is the oldest, so the result names them all.
async fn default_target(client: &Client) -> Result<Option<TargetSettings>> {
    let mut backups = client.backups();
    let listed = call("list backup targets", backups.list_targets(ListTargetsRequest {})).await?;

    let writable =
        listed.targets.into_iter().filter(|target| target.confirmed && !target.read_only);
    Ok(writable.reduce(|mut all, target| {
        all.name += &format!(" or {}", target.name);
        if all.cron != target.cron {
            all.cron += &format!(" or {}", target.cron);
        }
        all
    }))
}

async fn find_new_backups(client: &Client) -> Result<NewBackups> {
    let mut specs = BTreeMap::new();
    for service in list::services(client, Default::default()).await? {
        if let Some(Ok(spec)) = service.spec.map(ServiceSpec::try_from) {
            specs.insert(service.id, spec);
        }
    }

    let running = Filters { desired_states: vec![TaskState::Running.into()], ..Filters::default() };
    let omits_specs = true;
    let tasks = list::tasks(client, &running, omits_specs).await?;
    let volumes = list_volumes(client).await?;
    let mut backups = client.backups();
    let opened = backups.list_health(ListBackupHealthRequest {});
    let health = call("read the status of backups", collect(opened)).await?;

    Ok(new_backups(&specs, &tasks, &volumes, &health))
}

/// Returns the data that has no scheduled backup yet, and is not excluded. `specs` are by the ID
/// of their service.
fn new_backups(
    specs: &BTreeMap<String, ServiceSpec>,
    tasks: &[Task],
    volumes: &[LocalVolume],
    health: &[BackupHealth],
) -> NewBackups {
    let mut found = NewBackups::new();
    let mut wanted_volumes = BTreeSet::new();

    // A plain bind mount has no claim yet, so its data is where its tasks run.
    for (id, spec) in specs.iter().filter(|(_, spec)| apply_to(spec) && !spec.mode.is_global()) {
        let mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
        for mount in mounts.filter(|mount| are_wanted(spec, mount)) {
            if mount.kind != MountKind::Bind {
                wanted_volumes.insert(&mount.source);
            } else if !mount.readonly {
                for task in tasks.iter().filter(|task| task.service_id == *id) {
                    found.entry(task.node_id.clone()).or_default().insert(mount.source.clone());
                }
            }
        }
    }

    let scheduled: BTreeSet<_> = health
        .iter()
        .filter(|backup| !backup.cron.is_empty())
        .map(|backup| &backup.volume)
        .collect();
    for volume in volumes.iter().filter(|volume| !scheduled.contains(&volume.name)) {
        let is_image_data = volume.image_volume.as_ref().is_some_and(|image| image.holds_files);
        if is_image_data || wanted_volumes.contains(&volume.name) {
            for claimed in volume.locations.iter().filter(|location| !location.slots.is_empty()) {
                found.entry(claimed.node_id.clone()).or_default().insert(volume.name.clone());
            }
        }
    }
    found
}

/// Measures over SSH, because the nodes of the last release cannot do that.
async fn measure(backups: NewBackups, sessions: &BTreeMap<&str, &Session>) -> Vec<Volume> {
    let mut volumes = Vec::new();
    for (node, names) in backups {
        let input: String = names.iter().flat_map(|name| [name, "\0"]).collect();
        let reply = match sessions.get(node.as_str()) {
            Some(session) => {
                session.send("measure volumes", &["sizes"], input.as_bytes()).await.ok()
            }
            None => None,
        };

        let mut sizes = reply.iter().flat_map(|reply| reply.all("size"));
        for name in names {
            let bytes = sizes.next().and_then(|size| size.parse().ok());
            let size = bytes.map(|bytes| VolumeSize { bytes, ..VolumeSize::default() });
            volumes.push(Volume { name: out::escape::line(&name), size });
        }
    }
    volumes
}

#[cfg(test)]
mod tests {
    use types::backup::EXCLUDE_LABEL;
    use types::container::Mount;
    use types::{ContainerSpec, Runtime, ServiceMode};
    use wire::swarm::v1::VolumeLocation;

    use super::*;

    /// Returns a service that mounts each source below `/mnt`.
    fn service(sources: &[&str]) -> ServiceSpec {
        let mount = |source: &&str| Mount {
            kind: if source.starts_with('/') { MountKind::Bind } else { MountKind::Volume },
            source: (*source).to_owned(),
            target: format!("/mnt/{}", source.trim_start_matches('/')),
            ..Mount::default()
        };
        let container = ContainerSpec {
            mounts: sources.iter().map(mount).collect(),
            ..ContainerSpec::default()
        };

        let mut spec = ServiceSpec::default();
        spec.task.runtime = Runtime::Container(container.into());
        spec
    }

    fn claimed(name: &str) -> LocalVolume {
        let location = |node: &str, slots| VolumeLocation {
            node_id: node.to_owned(),
            slots,
            ..VolumeLocation::default()
        };
        let locations = vec![location("n1", vec![1]), location("left-behind", Vec::new())];
        LocalVolume { name: name.to_owned(), locations, ..LocalVolume::default() }
    }

    #[test]
    fn only_data_without_a_schedule_or_an_exclusion_is_listed_on_its_node() {
        let mut db = service(&["data", "saved", "cache", "/srv/files", "/var/run/docker.sock"]);
        db.annotations.labels.insert(EXCLUDE_LABEL.into(), "/mnt/cache".into());
        let agent = ServiceSpec { mode: ServiceMode::Global, ..service(&["/srv/agent"]) };
        let specs = [("db".to_owned(), db), ("agent".to_owned(), agent)].into();

        let task = |service: &str| Task {
            service_id: service.to_owned(),
            node_id: "n2".to_owned(),
            ..Task::default()
        };
        let volumes = ["data", "saved", "cache", "unused"].map(claimed);
        let saved =
            BackupHealth { volume: "saved".into(), cron: "@daily".into(), ..Default::default() };

        let found = new_backups(&specs, &[task("db"), task("agent")], &volumes, &[saved]);

        assert_eq!(format!("{found:?}"), r#"{"n1": {"data"}, "n2": {"/srv/files"}}"#);
    }
}
