//! Shows what a target is going to back up without being asked, and how large that is.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;
use wire::swarm::v1::{BackupHealth, ExamineRequest, VolumeSize};

use super::show::{health, print_problems, subject};
use crate::client::Client;
use crate::doctor::collect::through_leader;
use crate::out::{self, human};

/// How long a node may take to measure its volumes.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of volumes that are listed. The largest come first.
const LISTED_MAX: usize = 20;

/// A volume with default backups.
struct Volume {
    name: String,
    /// `None` if its node has not measured it.
    size: Option<VolumeSize>,
}

/// Prints the default backups of a target, and the data that they cannot cover.
pub(super) async fn announce(client: &Client, target: &str) {
    let mut statuses = health(client).await;
    statuses.retain(|status| status.target.eq_ignore_ascii_case(target));
    let defaults: Vec<_> = statuses.iter().filter(|status| status.is_default).collect();

    if let Some(first) = defaults.first() {
        let volumes = measure(client, &defaults).await;
        describe(&first.cron, volumes).iter().for_each(|line| out::note(line));
    }
    print_problems(statuses.iter());
}

async fn measure(client: &Client, backups: &[&BackupHealth]) -> Vec<Volume> {
    let mut by_node = BTreeMap::<String, Vec<String>>::new();
    for backup in backups {
        by_node.entry(backup.node_id.clone()).or_default().push(backup.volume.clone());
    }

    let mut requests = JoinSet::new();
    for (node, volumes) in by_node {
        let client = client.clone();
        requests.spawn(async move {
            let request = ExamineRequest { volumes, ..ExamineRequest::default() };
            let answer =
                timeout(MEASUREMENT_TIMEOUT, through_leader(&client, &node, request)).await;
            let examination = answer.ok().and_then(Result::ok);
            (node, examination.map_or_default(|answer| answer.into_inner().volumes))
        });
    }
    let sizes: BTreeMap<_, _> = requests.join_all().await.into_iter().collect();

    let volume = |backup: &&BackupHealth| {
        let mut on_node = sizes.get(&backup.node_id).into_iter().flatten();
        let size = on_node.find(|size| size.volume == backup.volume).cloned();
        Volume { name: subject(&backup.volume, backup.slot), size }
    };
    backups.iter().map(volume).collect()
}

fn describe(cron: &str, mut volumes: Vec<Volume>) -> Vec<String> {
    let bytes = |volume: &Volume| volume.size.as_ref().map_or(0, |size| size.bytes);
    volumes.sort_by_key(|volume| std::cmp::Reverse(bytes(volume)));

    let is_partial = volumes.iter().any(|one| one.size.as_ref().is_none_or(|size| size.is_partial));
    let total = size_text(volumes.iter().map(bytes).sum(), is_partial);
    let mut lines = vec![format!(
        "From the next time of its schedule ({cron}), the target backs up these volumes, with \
         {total} in all:"
    )];

    for Volume { name, size } in volumes.iter().take(LISTED_MAX) {
        let size = size.as_ref().map(|size| size_text(size.bytes, size.is_partial));
        lines.push(format!("  {name}: {}", size.as_deref().unwrap_or("size unknown")));
    }
    if volumes.len() > LISTED_MAX {
        lines.push(format!("  and {} smaller ones", volumes.len() - LISTED_MAX));
    }

    lines.push("To exclude a volume, give it `x-backup: false`.".to_owned());
    lines
}

fn size_text(bytes: u64, is_partial: bool) -> String {
    let size = human::bytes(bytes);
    if is_partial { format!("at least {size}") } else { size }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_a_lower_bound_unless_every_volume_was_measured() {
        let volume = |name: &str, bytes: Option<u64>| Volume {
            name: name.to_owned(),
            size: bytes.map(|bytes| VolumeSize { bytes, ..VolumeSize::default() }),
        };

        let lines = describe("@daily", vec![volume("a", Some(1)), volume("b", Some(2))]);
        assert!(lines[0].ends_with("with 3B in all:"), "{lines:?}");
        assert_eq!(lines[1..3], ["  b: 2B", "  a: 1B"]);

        let lines = describe("@daily", vec![volume("a", None), volume("b", Some(2))]);
        assert!(lines[0].ends_with("with at least 2B in all:"), "{lines:?}");
        assert_eq!(lines[2], "  a: size unknown");
    }
}
