//! The metrics of volume backups and replicated volumes.

use cluster_state::State;

use crate::prometheus::gauge;

/// Appends the metrics of all volumes.
pub(crate) fn render(out: &mut String, state: &State) {
    backups(out, state);
    replication(out, state);
}

fn replication(out: &mut String, state: &State) {
    let all = control::monitoring::replication::figures(state);
    let label = |volume: &str| format!("{{volume=\"{volume}\"}}");
    let states =
        (all.iter()).map(|v| (format!("{{volume=\"{}\",state=\"{}\"}}", v.volume, v.state), 1));
    let help = "1 for the state of each replicated volume.";
    gauge(out, "swarm_volume_replication_state", help, states);
    let copies = all.iter().map(|v| (label(v.volume), v.current_copies));
    let help = "The copies of a replicated volume that are known to be current.";
    gauge(out, "swarm_volume_current_copies", help, copies);
    let ready = (all.iter()).map(|v| (label(v.volume), usize::from(v.can_fail_over)));
    let help = "1 if the tasks of a replicated volume would start on its standby.";
    gauge(out, "swarm_volume_failover_ready", help, ready);
    let rebuilds =
        (all.iter()).filter_map(|v| Some((label(v.volume), v.rebuild_percent? as usize)));
    let help = "The progress of a standby's rebuild; absent if there is none.";
    gauge(out, "swarm_volume_rebuild_percent", help, rebuilds);
}

/// Appends the last success and the problems of each backup.
fn backups(out: &mut String, state: &State) {
    let all = control::volume::backup::health(state, manager::clock::now());
    let labels = |health: &wire::swarm::v1::BackupHealth| {
        let target = health.target.replace(['"', '\\', '\n'], "_");
        let (volume, slot) = (&health.volume, health.slot);
        format!("volume=\"{volume}\",slot=\"{slot}\",target=\"{target}\"")
    };
    let times = all.iter().map(|health| {
        let secs = types::Timestamp(health.last_success_ns).secs();
        (format!("{{{}}}", labels(health)), secs as usize)
    });
    let help = "When the last successful backup began; 0 if there is none.";
    gauge(out, "swarm_backup_last_success_timestamp_seconds", help, times);
    let unhealthy = all.iter().filter(|health| !health.problem.is_empty());
    let problems = unhealthy.map(|h| (format!("{{{},kind=\"{}\"}}", labels(h), h.problem), 1));
    let help = "1 for each backup that has a problem, such as a failure or damage.";
    gauge(out, "swarm_backup_problem", help, problems);
}
