//! The metrics of volume backups.

use cluster_state::State;

use crate::prometheus::gauge;

/// Appends the last success and the problems of each backup.
pub(crate) fn render(out: &mut String, state: &State) {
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
    gauge(
        out,
        "swarm_backup_last_success_timestamp_seconds",
        help,
        times,
    );
    let unhealthy = all.iter().filter(|health| !health.problem.is_empty());
    let problems = unhealthy.map(|h| (format!("{{{},kind=\"{}\"}}", labels(h), h.problem), 1));
    let help = "1 for each backup that has a problem, such as a failure or damage.";
    gauge(out, "swarm_backup_problem", help, problems);
}
