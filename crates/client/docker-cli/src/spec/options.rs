//! The flags for the service options of [`types::settings`].

use std::time::Duration;

use clap::Args;
use types::local_snapshot::SnapshotMode;
use types::members::Members;
use types::meta::Labels;
use types::options::{
    Concurrency, Dependency, MissedRuns, PRIORITY_MAX, Rebalance, Schedule, ServiceOptions,
};
use wire::api::ServiceSpec;

pub use crate::show::options::{next_run, read};

use super::error::{Result, SpecError};
use super::mode;
use crate::flags::lists::{Edits, List};
use crate::parse::scalar;

/// The value of `--strategy` that selects the cluster's default.
const STRATEGY_OF_CLUSTER: &str = "default";

/// The value of `--schedule` that removes the schedule.
pub const NO_SCHEDULE: &str = "none";

/// Flags with one value.
#[derive(Debug, Clone, Default, Args)]
pub struct OptionArgs {
    /// Placement strategy: the node with the fewest tasks, the fullest node, any node, or the
    /// cluster's default
    #[arg(long, value_name = "STRATEGY", help_heading = "Resources and placement")]
    #[arg(value_parser = ["spread", "binpack", "random", STRATEGY_OF_CLUSTER])]
    pub strategy: Option<String>,
    /// Priority from 0 to 100; if preemption is on, tasks may evict those with a lower priority
    #[arg(long, value_name = "N", help_heading = "Resources and placement")]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=i64::from(PRIORITY_MAX)))]
    pub priority: Option<u8>,
    /// Make the replicas members of a set, of which only one may be away: true, false, or a name
    /// that several services share
    #[arg(long, value_name = "SET", help_heading = "Resources and placement")]
    pub members: Option<String>,
    /// Whether tasks move to new nodes automatically
    #[arg(long, value_name = "WHEN", help_heading = "Resources and placement")]
    #[arg(value_parser = ["manual", "auto"])]
    pub rebalance: Option<String>,
    /// Run the job on this cron schedule, such as "*/5 * * * *" ("none" removes the schedule)
    #[arg(long, value_name = "CRON", help_heading = "Schedule of a job")]
    pub schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin (default UTC)
    #[arg(long, value_name = "ZONE", help_heading = "Schedule of a job")]
    pub schedule_timezone: Option<String>,
    /// What to do when a run is due and the previous one has not finished (default forbid)
    #[arg(long, value_name = "POLICY", help_heading = "Schedule of a job")]
    #[arg(value_parser = ["allow", "forbid", "replace"])]
    pub schedule_concurrency: Option<String>,
    /// What to do about runs that were missed while the cluster had no leader (default once)
    #[arg(long, value_name = "POLICY", help_heading = "Schedule of a job")]
    #[arg(value_parser = ["skip", "once"])]
    pub schedule_missed: Option<String>,
    /// Number of finished runs to keep (default 3)
    #[arg(long, value_name = "N", help_heading = "Schedule of a job")]
    pub schedule_history: Option<u32>,
    /// Stop a run of the job that takes longer than this, including retries (0s for no deadline)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    #[arg(help_heading = "Schedule of a job")]
    pub job_deadline: Option<Duration>,
    /// Fail an update that makes no progress for this long (0s for no deadline)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    #[arg(help_heading = "Update and rollback")]
    pub update_progress_deadline: Option<Duration>,
    /// Let a new image fail its checks for this long when it first starts on the service's data
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    #[arg(help_heading = "Update and rollback")]
    pub first_start_deadline: Option<Duration>,
    /// Take a local snapshot before another image starts on the data of a stack's service: true,
    /// false or required
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "MODE", help_heading = "Update and rollback")]
    pub update_snapshot: Option<SnapshotMode>,
    /// Replace this many tasks in an update, then wait for `service promote` (0 for no canary)
    #[arg(long, value_name = "N", help_heading = "Update and rollback")]
    pub canary: Option<u32>,
    /// Roll back an update whose tasks fail this many percent more requests than the old ones (0
    /// for never)
    #[arg(long, value_name = "PERCENT", value_parser = types::settings::percent)]
    #[arg(help_heading = "Update and rollback")]
    pub rollback_on_errors: Option<u8>,
    /// Let the replicas follow the load, such as min=0,max=8,requests=20 or max=4,cpu=0.5 ("none"
    /// turns it off)
    #[arg(long, value_name = "POLICY", help_heading = "Resources and placement")]
    pub autoscale: Option<String>,
}

/// Applies the flags. Options that were given with `--label` are parsed and checked too.
///
/// # Errors
/// If a value cannot be read, naming its flag.
pub fn apply(spec: &mut ServiceSpec, args: &OptionArgs, edits: &Edits) -> Result<()> {
    let is_job = mode::is_job(spec.mode.as_ref());
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    let mut options = lists(labels, edits)?;

    if let Some(name) = &args.strategy {
        let explicit = (name != STRATEGY_OF_CLUSTER).then_some(name);
        options.strategy = explicit.map(|n| word("strategy", n)).transpose()?;
    }
    if let Some(priority) = args.priority {
        options.priority = priority;
    }
    match args.members.as_deref() {
        Some(text) if Members::parse_setting(text) == Ok(None) => options.members = None,
        Some(text) => options.members = Some(word("members", text)?),
        None => {}
    }
    if let Some(when) = &args.rebalance {
        options.rebalance = word::<Rebalance>("rebalance", when)?;
    }

    if let Some(deadline) = args.update_progress_deadline {
        options.progress_deadline = Some(deadline);
    }
    if let Some(deadline) = args.first_start_deadline {
        options.first_start_deadline = Some(deadline);
    }
    if let Some(deadline) = args.job_deadline {
        options.job_deadline = job_deadline(deadline, is_job)?;
    }

    if let Some(mode) = args.update_snapshot {
        options.snapshot = Some(mode != SnapshotMode::Off);
        options.requires_snapshot = mode == SnapshotMode::Required;
    }

    options.canary = args.canary.unwrap_or(options.canary);
    options.error_margin = args.rollback_on_errors.unwrap_or(options.error_margin);
    match args.autoscale.as_deref() {
        Some("" | "none") => options.autoscale = None,
        Some(policy) => options.autoscale = Some(word("autoscale", policy)?),
        None => {}
    }
    schedule(&mut options.schedule, args, is_job)?;

    options.put(labels);
    Ok(())
}

/// Takes the options out of the labels and applies the flags that may be repeated.
///
/// # Errors
/// If a value cannot be read, naming its flag.
pub fn lists(labels: &mut Labels, edits: &Edits) -> Result<ServiceOptions> {
    // Labels are sent in their stored form, which managers of every version accept.
    wire::labels::escape(labels);
    let mut options = ServiceOptions::take(labels).map_err(|e| {
        let mut given = edits.added(List::Label).iter();
        let given = given.find(|l| l.starts_with(&e.key)).unwrap_or(&e.key);
        SpecError::flag(&edits.flag(List::Label), given, e.problem)
    })?;
    affinities(&mut options.affinities, edits)?;
    dependencies(&mut options.depends_on, edits)?;
    super::routes::edit(&mut options.routes, edits)?;
    Ok(options)
}

fn word<T: std::str::FromStr<Err = String>>(flag: &str, text: &str) -> Result<T> {
    text.parse().map_err(|why| SpecError::flag(flag, text, why))
}

fn job_deadline(deadline: Duration, is_job: bool) -> Result<Option<Duration>> {
    let why = match deadline {
        Duration::ZERO => return Ok(None),
        _ if !is_job => "only a job can have a deadline: use mode replicated-job or global-job",
        _ if deadline < Duration::from_millis(1) => "must be at least 1ms",
        _ => return Ok(Some(deadline)),
    };
    Err(SpecError::flag("job-deadline", &format!("{deadline:?}"), why))
}

fn schedule(schedule: &mut Option<Schedule>, args: &OptionArgs, is_job: bool) -> Result<()> {
    match args.schedule.as_deref() {
        Some("" | NO_SCHEDULE) => *schedule = None,
        Some(cron) if !is_job => {
            let why = "only jobs run by a schedule: create the service with --mode replicated-job \
                       or global-job";
            return Err(SpecError::flag("schedule", cron, why));
        }
        Some(cron) => match schedule {
            Some(known) => cron.clone_into(&mut known.cron),
            None => *schedule = Some(Schedule::of(cron)),
        },
        None => {}
    }

    let dependent_flags: [(&str, Option<String>); 4] = [
        ("schedule-timezone", args.schedule_timezone.clone()),
        ("schedule-concurrency", args.schedule_concurrency.clone()),
        ("schedule-missed", args.schedule_missed.clone()),
        ("schedule-history", args.schedule_history.map(|n| n.to_string())),
    ];
    let Some(schedule) = schedule else {
        let orphan = dependent_flags.iter().find_map(|(flag, v)| Some((flag, v.as_ref()?)));
        return orphan.map_or(Ok(()), |(flag, value)| {
            let why = "the service has no schedule, give --schedule too";
            Err(SpecError::flag(flag, value, why))
        });
    };

    if let Some(zone) = &args.schedule_timezone {
        schedule.time_zone.clone_from(zone);
    }
    if let Some(policy) = &args.schedule_concurrency {
        schedule.concurrency = word::<Concurrency>("schedule-concurrency", policy)?;
    }
    if let Some(policy) = &args.schedule_missed {
        schedule.missed = word::<MissedRuns>("schedule-missed", policy)?;
    }
    schedule.history = args.schedule_history.unwrap_or(schedule.history);
    Ok(())
}

fn affinities(affinities: &mut Vec<String>, edits: &Edits) -> Result<()> {
    let removed = edits.removed(List::Affinity);
    affinities.retain(|a| !removed.contains(a));
    for text in edits.added(List::Affinity) {
        let text = text.trim();
        if text.is_empty() || text.contains('\n') {
            let why = "expected an expression such as service==web, image!=~db or node.labels.x==y";
            return Err(SpecError::flag(&edits.flag(List::Affinity), text, why));
        }
        if !affinities.iter().any(|a| a == text) {
            affinities.push(text.to_owned());
        }
    }
    Ok(())
}

fn dependencies(known: &mut Vec<Dependency>, edits: &Edits) -> Result<()> {
    let removed = edits.removed(List::DependsOn);
    known.retain(|d| !removed.iter().any(|r| *r == d.service || *r == d.to_string()));
    for text in edits.added(List::DependsOn) {
        let flag = edits.flag(List::DependsOn);
        let read: std::result::Result<Dependency, String> = if text.contains(',') {
            Err("it names one service, repeat the flag for more".into())
        } else {
            text.trim().parse()
        };
        let new = read.map_err(|why| SpecError::flag(&flag, text, why))?;
        match known.iter_mut().find(|d| d.service == new.service) {
            Some(old) => *old = new,
            None => known.push(new),
        }
    }
    Ok(())
}
