//! The backup labels of a mounted volume.

use std::time::Duration;

use types::Target;
use types::backup::label::{ALL, COMMAND, CRON, HOW, KEEP, MAX_PAUSE, SERVICE, TARGET, TIMEOUT};
use types::backup::{DUMP_TIMEOUT_MAX, Method, PAUSE_DEFAULT, PAUSE_MAX, Retention};
use types::container::Mount;

use crate::schedule::calendar;

/// The backup settings of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSettings {
    /// Name of the target.
    pub target: String,
    /// The schedule; `None` for that of the target.
    pub cron: Option<String>,
    /// The retention policy; `None` for that of the target.
    pub retention: Option<Retention>,
    /// How the data is read.
    pub method: Method,
}

impl BackupSettings {
    /// Returns the settings that leave everything to a target.
    pub(crate) fn of_target(target: &Target) -> Self {
        Self {
            target: target.name().to_owned(),
            cron: None,
            retention: None,
            method: Method::Snapshot(PAUSE_DEFAULT),
        }
    }

    /// Whether a mount has any backup label.
    pub fn are_given(mount: &Mount) -> bool {
        keys(mount).next().is_some()
    }

    /// Reads the labels of a mount of a service. `None` if they name no target.
    ///
    /// # Errors
    /// Which label is invalid, and why.
    pub fn of(service: &str, mount: &Mount) -> Result<Option<Self>, String> {
        if let Some(key) = keys(mount).find(|key| !ALL.contains(key)) {
            return Err(format!("unknown label {key}; use {}", ALL.join(", ")));
        }

        let target = match label(mount, TARGET) {
            None if Self::are_given(mount) => return Err(format!("label {TARGET} is missing")),
            None | Some("") => return Ok(None),
            Some(target) => target.to_owned(),
        };

        let cron = label(mount, CRON);
        if let Some(cron) = cron {
            calendar(cron, "").map_err(|why| format!("label {CRON}: {why}"))?;
        }

        let retention = label(mount, KEEP).map(str::parse).transpose();
        Ok(Some(Self {
            target,
            cron: cron.map(str::to_owned),
            retention: retention.map_err(|why| format!("label {KEEP}: {why}"))?,
            method: read_method(service, mount)?,
        }))
    }
}

fn keys(mount: &Mount) -> impl Iterator<Item = &str> {
    let prefix = TARGET.trim_end_matches(".to");
    let label_keys = mount.volume.iter().flat_map(|volume| volume.labels.keys());
    label_keys.map(String::as_str).filter(move |key| key.starts_with(prefix))
}

fn label<'a>(mount: &'a Mount, key: &str) -> Option<&'a str> {
    Some(mount.volume.as_ref()?.labels.get(key)?.trim())
}

fn read_method(service: &str, mount: &Mount) -> Result<Method, String> {
    let command = label(mount, COMMAND).filter(|line| !line.is_empty());
    match (label(mount, HOW), command) {
        (None | Some("command"), Some(line)) => Ok(Method::Command {
            service: label(mount, SERVICE).unwrap_or(service).to_owned(),
            line: line.to_owned(),
            timeout: seconds(mount, TIMEOUT, DUMP_TIMEOUT_MAX)?,
        }),
        (_, None) if label(mount, TIMEOUT).is_some() => {
            Err(format!("label {TIMEOUT} applies only to a dump command"))
        }
        (None | Some("snapshot"), None) => {
            let pause = seconds(mount, MAX_PAUSE, PAUSE_MAX)?;
            Ok(Method::Snapshot(pause.unwrap_or(PAUSE_DEFAULT)))
        }
        (Some("live"), None) => Ok(Method::Live),
        (Some("command"), None) => Err(format!("label {COMMAND} is missing")),
        (Some(how @ ("snapshot" | "live")), Some(_)) => {
            Err(format!("label {COMMAND} cannot be combined with {HOW}={how}"))
        }
        (Some(how), _) => {
            Err(format!("label {HOW} must be snapshot, command or live, not {how:?}"))
        }
    }
}

fn seconds(mount: &Mount, key: &str, max: Duration) -> Result<Option<Duration>, String> {
    let Some(text) = label(mount, key) else {
        return Ok(None);
    };

    let max_secs = max.as_secs();
    match text.strip_suffix('s').unwrap_or(text).parse() {
        Ok(secs) if (1..=max_secs).contains(&secs) => Ok(Some(Duration::from_secs(secs))),
        _ => Err(format!("label {key} must be 1s to {max_secs}s in whole seconds, not {text:?}")),
    }
}
