//! Backup targets, methods, snapshots and retention rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::data_history::{Position, Standing};
use crate::id::TargetId;
use crate::meta::{Annotations, Meta};
use crate::secret::SecretBytes;
use crate::time::Timestamp;
use crate::writer::ServiceImage;

/// The volume labels that configure backups.
pub mod label {
    /// Name of the target. An empty value turns backups off.
    pub const TARGET: &str = "swarm.volume.backup.to";
    /// The schedule.
    pub const CRON: &str = "swarm.volume.backup.cron";
    /// The retention.
    pub const KEEP: &str = "swarm.volume.backup.keep";
    /// `snapshot`, `command` or `live`.
    pub const HOW: &str = "swarm.volume.backup.how";
    /// The dump command.
    pub const COMMAND: &str = "swarm.volume.backup.command";
    /// The service in whose task the dump command runs.
    pub const SERVICE: &str = "swarm.volume.backup.service";
    /// The longest pause of a snapshot.
    pub const MAX_PAUSE: &str = "swarm.volume.backup.max-pause";
    /// How long the dump command may run.
    pub const TIMEOUT: &str = "swarm.volume.backup.timeout";
    /// All backup labels.
    pub const ALL: [&str; 8] = [TARGET, CRON, KEEP, HOW, COMMAND, SERVICE, MAX_PAUSE, TIMEOUT];
}

/// Service label: the backup labels for the volumes that only the service's image declares, as
/// lines of `KEY=VALUE`. A deploy derives it from the `x-backup` of the project.
pub const PROJECT_LABEL: &str = "swarmctl.backup";

/// Service label: paths in the container, separated by commas. The data at and below them gets no
/// default backups. It is the way to opt out for what has no labels, such as a bind mount.
pub const EXCLUDE_LABEL: &str = "swarmctl.backup.exclude";

/// The start of the message of a backup that has succeeded without some files of its containers.
pub const INCOMPLETE_PREFIX: &str = "it lacks ";

/// How long a snapshot may pause containers by default.
pub const PAUSE_DEFAULT: Duration = Duration::from_secs(10);

/// The longest pause that a volume may allow.
pub const PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// The longest timeout of a dump, which is that of any operation.
pub const DUMP_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// How long the backups from before a deployer's change of backup settings are kept.
pub const CHANGE_HOLD: Duration = Duration::from_secs(72 * 3_600);

/// When repositories are checked by default: on Sundays at 05:00.
pub const CHECK_CRON_DEFAULT: &str = "0 5 * * 0";

/// The value of [`Target::check_cron`] that turns scheduled checks off.
pub const CHECKS_OFF: &str = "off";

/// The number of scheduled checks that together read all data of a repository.
pub const CHECK_PARTS: u32 = 4;

/// Maximum number of snapshots that a listing holds. The newest are kept.
pub const SNAPSHOTS_MAX: usize = 1_000;

/// How long a recovery waits for the first answer of a target, if it has others.
pub const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The repository of the cluster state, relative to the location of a target.
pub const CLUSTER_REPOSITORY: &str = "cluster";

/// The directory of the volumes' repositories, relative to the location of a target.
pub const VOLUMES_DIRECTORY: &str = "volumes";

/// Maximum number of repositories that a listing names.
pub const REPOSITORIES_MAX: usize = 1_000;

/// A place that holds backups: one restic repository for each volume, and one for the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// ID.
    pub id: TargetId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Its name.
    pub annotations: Annotations,
    /// `s3:URL` or an absolute path, without a final slash.
    pub location: String,
    /// Environment variables with which restic reaches the location.
    pub credentials: BTreeMap<String, SecretBytes>,
    /// The password of the cluster's repository. The passwords of the volumes' repositories are
    /// derived from it.
    pub password: SecretBytes,
    /// The backup schedule of the cluster state, and of volumes that have no schedule of their own.
    pub cron: String,
    /// The schedule of repository checks: a cron expression, [`CHECKS_OFF`], or empty for the
    /// default.
    pub check_cron: String,
    /// IANA name of the time zone of all schedules; empty is UTC.
    pub time_zone: String,
    /// Which scheduled backups are kept, unless a volume says otherwise.
    pub retention: Retention,
    /// Which scheduled backups of volumes are kept, whatever a volume says.
    pub floor: Option<Retention>,
    /// Whether the cluster state is backed up on the schedule.
    pub has_cluster_state: bool,
    /// Whether the target has passed its check, and its password has been shown.
    pub is_confirmed: bool,
    /// Whether the target serves only restores.
    pub is_read_only: bool,
    /// Since when it backs up the volumes that name no target; zero unless it does.
    pub default_since: Timestamp,
}

impl Target {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.annotations.name
    }

    /// Whether the cluster state is backed up to it without a request.
    pub fn gets_cluster_state(&self) -> bool {
        self.has_cluster_state && self.is_writable()
    }

    /// Whether backups can be taken to it.
    pub fn is_writable(&self) -> bool {
        self.is_confirmed && !self.is_read_only
    }

    /// The schedule of repository checks, unless they are turned off.
    pub fn check_schedule(&self) -> Option<&str> {
        match self.check_cron.as_str() {
            "" => Some(CHECK_CRON_DEFAULT),
            CHECKS_OFF => None,
            cron => Some(cron),
        }
    }
}

/// What a stack remembers about changes of its backup settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SettingsChanges {
    /// When a deployer last changed them.
    pub last_by_deployer: Timestamp,
    /// Digests of the settings of the services that were removed since anybody's last change. A
    /// service that returns with the same settings changes nothing.
    pub removed: BTreeSet<String>,
}

/// How the data of a volume is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Method {
    /// A point-in-time copy of the files. Containers are paused for at most this long.
    Snapshot(Duration),
    /// A copy of the files while containers keep writing to them.
    Live,
    /// The output of a shell command in a task.
    Command {
        /// Name of the task's service.
        service: String,
        /// The command.
        line: String,
        /// How long the command may run; `None` for the limit of the operation.
        timeout: Option<Duration>,
    },
}

/// One backup in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The ID that restic gave it.
    pub id: String,
    /// When its data was captured. Volumes that were captured in one pause have the same time.
    pub time: Timestamp,
    /// Size of its files.
    pub bytes: u64,
    /// Name of the node that took it.
    pub host: String,
    /// Whether it holds the output of a command instead of the volume's files.
    pub is_dump: bool,
    /// Whether a schedule took it, so that retention applies to it.
    pub is_scheduled: bool,
    /// The [origin](crate::Claim::origin) of its data; empty if that is unknown.
    pub origin: String,
    /// The [image volumes](crate::image_volume) that held a part of the volume's directory.
    pub inner_volumes: Vec<String>,
    /// The images that had last written the data, oldest first; empty if they are unknown.
    pub images: Vec<ServiceImage>,
    /// Its place in the history of the data.
    pub position: Position,
    /// What that history says about it.
    pub standing: Standing,
    /// The architecture of the node that took it, such as `amd64`; empty if that is unknown.
    pub architecture: String,
}

/// How many backups are kept for each period. It always keeps at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention([u32; Self::PERIODS.len()]);

impl Retention {
    /// The periods, as restic names them.
    const PERIODS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

    /// The floor of new targets.
    pub const FLOOR_DEFAULT: Self = Self([0, 24, 3, 0, 0, 0]);

    /// Returns the retention that keeps each backup which this one or `floor` keeps.
    #[must_use]
    pub fn at_least(self, floor: Option<Self>) -> Self {
        let floor = floor.unwrap_or(self);
        Self(std::array::from_fn(|period| self.0[period].max(floor.0[period])))
    }

    /// Whether it keeps each backup that `other` keeps, whenever the backups were taken.
    pub fn covers(self, other: Self) -> bool {
        other.surplus_over(self) == 0
    }

    /// Returns how many backups at most it keeps that `other` does not.
    pub fn surplus_over(self, other: Self) -> u32 {
        // Every rule keeps the newest backup.
        let surplus = |(own, other): (u32, u32)| own.saturating_sub(other.max(1));
        self.0.into_iter().zip(other.0).map(surplus).sum()
    }

    /// Each period of which backups are kept, with their number.
    pub fn rules(self) -> impl Iterator<Item = (&'static str, u32)> {
        let all = Self::PERIODS.into_iter().zip(self.0);
        all.filter(|(_, count)| *count > 0)
    }
}

impl Default for Retention {
    fn default() -> Self {
        Self([0, 24, 7, 4, 6, 0])
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = self.rules().map(|(period, n)| format!("{period}={n}"));
        f.pad(&rules.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Retention {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut counts = [None; Self::PERIODS.len()];
        let rules = text.split(|c: char| c == ',' || c.is_whitespace());
        for rule in rules.filter(|rule| !rule.is_empty()) {
            let (period, count) = rule.split_once('=').unwrap_or((rule, ""));
            let known = Self::PERIODS.iter().position(|known| known.eq_ignore_ascii_case(period));
            let (Some(index), Ok(count)) = (known, count.parse::<u16>()) else {
                return Err(format!(
                    "expected PERIOD=COUNT with one of the periods {}, not {rule:?}",
                    Self::PERIODS.join(", ")
                ));
            };
            if counts[index].replace(u32::from(count)).is_some() {
                return Err(format!("{period} is given twice"));
            }
        }

        let retention = Self(counts.map(Option::unwrap_or_default));
        if retention.rules().next().is_none() {
            return Err("it would keep no backup".to_owned());
        }
        Ok(retention)
    }
}

/// The repository of one copy of a volume, or of the cluster state for an empty name, relative to
/// the location of a target.
pub fn repository(volume: &str, slot: u64) -> String {
    match (volume, slot) {
        ("", _) => CLUSTER_REPOSITORY.to_owned(),
        (_, 1) => format!("{VOLUMES_DIRECTORY}/{volume}"),
        _ => format!("{VOLUMES_DIRECTORY}/{volume}@{slot}"),
    }
}

/// Returns the volume and the slot whose [`repository`] has this path, if it is that of a volume.
pub fn volume_of_repository(path: &str) -> Option<(&str, u64)> {
    let name = path.strip_prefix(VOLUMES_DIRECTORY)?.strip_prefix('/')?;
    let (volume, slot) = match name.split_once('@') {
        Some((volume, slot)) => (volume, slot.parse().ok()?),
        None => (name, 1),
    };

    let is_valid = crate::claim::is_volume_name(volume) && slot > 0;
    (is_valid && repository(volume, slot) == path).then_some((volume, slot))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn parses_retention_and_rejects_keeping_nothing() {
        let read = |text: &str| text.parse::<Retention>().map(|r| r.to_string());
        assert_eq!(read(" Weekly=4, daily=7,").unwrap(), "daily=7,weekly=4");
        for (bad, why) in [
            ("", "keep no backup"),
            ("daily=0", "keep no backup"),
            ("daily=-1", "PERIOD=COUNT"),
            ("dayly=1", "PERIOD=COUNT"),
            ("7", "PERIOD=COUNT"),
            ("daily=7 daily=0", "twice"),
        ] {
            assert!(read(bad).unwrap_err().contains(why), "{bad}");
        }
    }

    #[test]
    fn only_the_path_of_a_volumes_repository_is_read_back() {
        assert_eq!(volume_of_repository(&repository("a.b", 1)), Some(("a.b", 1)));
        assert_eq!(volume_of_repository(&repository("a", 12)), Some(("a", 12)));
        for other in ["cluster", "volumes/", "volumes/a b", "volumes/a@1", "volumes/a@0"] {
            assert_eq!(volume_of_repository(other), None, "{other}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), ..<_>::default() })]

        #[test]
        fn accepted_retention_keeps_a_backup_and_round_trips(
            text in "((last|daily|yearly|\\PC)=?[0-9]{0,6}[, ]){0,3}"
        ) {
            if let Ok(retention) = text.parse::<Retention>() {
                prop_assert!(retention.rules().next().is_some());
                prop_assert_eq!(retention.to_string().parse(), Ok(retention));
            }
        }
    }
}
