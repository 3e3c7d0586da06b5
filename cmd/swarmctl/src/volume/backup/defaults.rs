//! Shows what a target is going to back up without being asked, and how large that is.

use std::collections::BTreeMap;
use std::time::Duration;

use manager_client::default_backups::{Volume, describe};
use tokio::task::JoinSet;
use tokio::time::timeout;
use wire::swarm::v1::{BackupHealth, ExamineRequest};

use super::show::{health, print_problems, subject};
use crate::client::Client;
use crate::doctor::collect::through_leader;
use crate::out;

/// How long a node may take to measure its volumes.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(15);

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
