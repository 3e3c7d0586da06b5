//! The metrics of volume backups and replicated volumes.

use cluster_state::State;

use crate::prometheus::gauge;

/// Appends the metrics of all volumes.
pub(crate) fn render(out: &mut String, state: &State) {
    render_backups(out, state);
    render_replication(out, state);
}

fn render_replication(out: &mut String, state: &State) {
    let volumes = monitoring::replication::figures(state);
    let label = |volume: &str| format!("{{volume=\"{volume}\"}}");

    let states = volumes.iter().map(|figures| {
        (format!("{{volume=\"{}\",state=\"{}\"}}", figures.volume, figures.state), 1)
    });
    let help = "1 for the state of each replicated volume.";
    gauge(out, "swarm_volume_replication_state", help, states);

    let copies = volumes.iter().map(|figures| (label(figures.volume), figures.current_copies));
    let help = "The copies of a replicated volume that are known to be current.";
    gauge(out, "swarm_volume_current_copies", help, copies);

    let ready =
        volumes.iter().map(|figures| (label(figures.volume), usize::from(figures.can_fail_over)));
    let help = "1 if the tasks of a replicated volume would start on its standby.";
    gauge(out, "swarm_volume_failover_ready", help, ready);

    let rebuilds = volumes
        .iter()
        .filter_map(|figures| Some((label(figures.volume), figures.rebuild_percent? as usize)));
    let help = "The progress of a standby's rebuild; absent if there is none.";
    gauge(out, "swarm_volume_rebuild_percent", help, rebuilds);
}

/// Appends the last success and the problems of each backup.
fn render_backups(out: &mut String, state: &State) {
    let backups = control::volume::backup::health(state, manager::clock::now());
    let labels = |health: &wire::swarm::v1::BackupHealth| {
        let target = health.target.replace(['"', '\\', '\n'], "_");
        let volume = &health.volume;
        let slot = health.slot;
        format!("volume=\"{volume}\",slot=\"{slot}\",target=\"{target}\"")
    };

    let times = backups.iter().map(|health| {
        let secs = types::Timestamp(health.last_success_ns).secs();
        (format!("{{{}}}", labels(health)), secs as usize)
    });
    let help = "When the last successful backup began; 0 if there is none.";
    gauge(out, "swarm_backup_last_success_timestamp_seconds", help, times);

    let unhealthy = backups.iter().filter(|health| !health.problem.is_empty());
    let problems =
        unhealthy.map(|health| (format!("{{{},kind=\"{}\"}}", labels(health), health.problem), 1));
    let help = "1 for each backup that has a problem, such as a failure or damage.";
    gauge(out, "swarm_backup_problem", help, problems);
}
