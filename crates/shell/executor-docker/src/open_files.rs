//! Raises the soft limit of open files for tasks whose service sets none.
//!
//! Docker 29 gives containers 1,024 files, and earlier engines about a million. A request can only
//! replace both limits, and no API shows what the container would get otherwise. So that is read
//! from the engine's configuration, or else from containerd, whose limits containers inherit. Where
//! neither can be read, the container keeps what it gets. See `design/executors.md`.

use std::fs::read_to_string;
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, ResourcesUlimits, SystemInfo};
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use crate::describe;
use crate::engine::Engine;

/// The soft limit that every task has at least, if the hard limit allows it.
const SOFT_LIMIT: i64 = 65_536;

const NOFILE: &str = "nofile";
const ENGINE_PID_FILE: &str = "/run/docker.pid";
const ENGINE_CONFIG_DEFAULT: &str = "/etc/docker/daemon.json";
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits of open files of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    soft: i64,
    hard: i64,
}

impl Limits {
    /// Returns the limits to request in place of these, or `None` if they are high enough.
    fn raised(self) -> Option<Self> {
        let soft = SOFT_LIMIT.min(self.hard);
        (0..soft).contains(&self.soft).then_some(Self { soft, ..self })
    }
}

/// Adds a higher limit to a create request, if the container would get a low one.
pub(crate) async fn raise(
    body: &mut ContainerCreateBody,
    engine: &Engine,
    info: Option<Arc<SystemInfo>>,
) {
    let Some((host, info)) = body.host_config.as_mut().zip(info) else { return };
    let is_set = host.ulimits.iter().flatten().any(|limit| limit.name.as_deref() == Some(NOFILE));
    if is_set || !engine.address.is_local() || describe::is_rootless(&info) {
        return;
    }

    if let Some(Limits { soft, hard }) = wanted_limits(&info).await {
        let name = Some(NOFILE.to_owned());
        let limit = ResourcesUlimits { name, soft: Some(soft), hard: Some(hard) };
        host.ulimits.get_or_insert_default().push(limit);
    }
}

/// Returns the limits to request from the engine on this machine, if any.
async fn wanted_limits(info: &SystemInfo) -> Option<Limits> {
    let engine_pid: u32 = read_to_string(ENGINE_PID_FILE).ok()?.trim().parse().ok()?;
    let command_line = read_to_string(format!("/proc/{engine_pid}/cmdline")).ok()?;
    let config_file = flag_values(&command_line, "--config-file").last();
    let config = read_to_string(config_file.unwrap_or(ENGINE_CONFIG_DEFAULT)).unwrap_or_default();
    if let Some(configured) = configured_limits(&command_line, &config) {
        return configured.raised();
    }

    let socket = UnixStream::connect(info.containerd.as_ref()?.address.as_ref()?).await.ok()?;
    let pid = socket.peer_cred().ok()?.pid()?;
    let current = parse_limits(&read_to_string(format!("/proc/{pid}/limits")).ok()?)?;
    let unit = if has_raised_itself(current) { limits_of_unit(pid).await } else { None };
    in_place_of_inherited(current, unit)
}

/// A Go program raises its own soft limit to one below the hard limit, but not its children's.
fn has_raised_itself(current: Limits) -> bool {
    current.soft == current.hard - 1
}

/// Returns the limits to request, given containerd's current ones and those of its systemd unit.
fn in_place_of_inherited(current: Limits, unit: Option<Limits>) -> Option<Limits> {
    if !has_raised_itself(current) {
        return current.raised();
    }

    match unit.filter(|unit| unit.hard == current.hard && unit.soft < current.soft) {
        Some(original) => original.raised(),
        // The original is unknown, and only the hard limit is certain not to be below it.
        None => Some(Limits { soft: current.hard, hard: current.hard }),
    }
}

/// Returns the values of a flag in the content of `/proc/PID/cmdline`.
fn flag_values<'a>(command_line: &'a str, flag: &'a str) -> impl Iterator<Item = &'a str> {
    let words = command_line.split('\0');
    words.clone().zip(words.skip(1).chain([""])).filter_map(move |(word, next)| {
        match word.strip_prefix(flag)? {
            "" => Some(next),
            rest => rest.strip_prefix('='),
        }
    })
}

/// Returns the engine's default for containers, from `--default-ulimit` or from `daemon.json`.
fn configured_limits(command_line: &str, config: &str) -> Option<Limits> {
    let flags = flag_values(command_line, "--default-ulimit");
    if let Some(text) = flags.filter_map(|value| value.strip_prefix("nofile=")).last() {
        let (soft, hard) = text.split_once(':').unwrap_or((text, text));
        return Some(Limits { soft: soft.parse().ok()?, hard: hard.parse().ok()? });
    }

    // The engine ignores the case of these keys.
    let config: Value = serde_json::from_str(&config.to_ascii_lowercase()).ok()?;
    let entry = config.get("default-ulimits")?.get(NOFILE)?;
    Some(Limits { soft: entry["soft"].as_i64()?, hard: entry["hard"].as_i64()? })
}

/// Reads the content of `/proc/PID/limits`.
fn parse_limits(text: &str) -> Option<Limits> {
    let line = text.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let mut numbers = line.split_whitespace().map(str::parse);
    Some(Limits { soft: numbers.next()?.ok()?, hard: numbers.next()?.ok()? })
}

/// Asks systemd with which limits it starts the service that a process belongs to.
async fn limits_of_unit(pid: i32) -> Option<Limits> {
    let groups = read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    let unit =
        groups.split(['/', '\n']).rfind(|name| name.rsplit('.').next() == Some("service"))?;

    let mut systemctl = Command::new("systemctl");
    systemctl.args(["show", "--property=LimitNOFILE,LimitNOFILESoft", "--", unit]);
    let output =
        timeout(SYSTEMD_TIMEOUT, systemctl.kill_on_drop(true).output()).await.ok()?.ok()?;
    parse_unit_limits(&String::from_utf8_lossy(&output.stdout))
}

fn parse_unit_limits(text: &str) -> Option<Limits> {
    let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key))?.parse().ok();
    Some(Limits { soft: value("LimitNOFILESoft=")?, hard: value("LimitNOFILE=")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARD: i64 = 524_288;

    fn limits(soft: i64, hard: i64) -> Limits {
        Limits { soft, hard }
    }

    #[test]
    fn a_low_soft_limit_is_raised_within_the_hard_limit_and_none_is_lowered() {
        assert_eq!(limits(1024, HARD).raised(), Some(limits(65_536, HARD)));
        assert_eq!(limits(1024, 4096).raised(), Some(limits(4096, 4096)));
        for enough in [limits(65_536, HARD), limits(HARD, HARD), limits(4096, 4096), limits(-1, -1)]
        {
            assert_eq!(enough.raised(), None, "{enough:?}");
        }
    }

    #[test]
    fn containers_inherit_the_limit_that_containerd_has_started_with() {
        let current = parse_limits("Max processes 9 9\nMax open files  524287  524288  files\n");
        let current = current.unwrap();
        let started_with = |soft: i64, hard: i64| {
            let unit = parse_unit_limits(&format!("LimitNOFILE={hard}\nLimitNOFILESoft={soft}\n"));
            in_place_of_inherited(current, unit)
        };

        assert_eq!(started_with(1024, HARD), Some(limits(65_536, HARD)));
        assert_eq!(started_with(100_000, HARD), None);
        assert_eq!(started_with(1024, 4096), Some(limits(HARD, HARD)), "not the unit's limits");
        assert_eq!(in_place_of_inherited(current, None), Some(limits(HARD, HARD)));
        assert_eq!(in_place_of_inherited(limits(HARD, HARD), None), None);
    }

    #[test]
    fn the_default_of_the_engine_is_found_in_its_flags_and_its_file() {
        for (command_line, expected) in [
            ("dockerd\0--default-ulimit\0nofile=1:2\0", Some(limits(1, 2))),
            ("dockerd\0--default-ulimit=nproc=9\0--default-ulimit=nofile=3", Some(limits(3, 3))),
            ("dockerd\0--default-ulimit\0nproc=9\0", None),
        ] {
            assert_eq!(configured_limits(command_line, ""), expected, "{command_line}");
        }

        let file = r#"{"default-ulimits": {"nofile": {"Name": "nofile", "Hard": 8, "soft": 7}}}"#;
        assert_eq!(configured_limits("dockerd", file), Some(limits(7, 8)));
    }
}
