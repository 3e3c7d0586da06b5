//! Derives the phase of a task from the engine's description of its container. Pure.

use std::time::Duration;

use bollard::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status, ContainerSummary,
    ContainerSummaryStateEnum as Listed, HealthStatusEnum as Health,
};
use executor::{Exit, ExitCause, FoundState, LABEL_TASK_ID, Started};
use types::message::PROCESS_KILLED;
use types::service::{PortConfig, Protocol, PublishMode};
use types::task::ContainerStatus;
use types::{TaskId, defaults};

use crate::time;

/// The default number of consecutive failures that make a container unhealthy.
const RETRIES_DEFAULT: i64 = 3;

/// The maximum length of a health check's output in a task's status.
const OUTPUT_CHARS_MAX: usize = 300;

/// The lifecycle phase of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Never ran.
    Created,
    /// Running, but its health check has not passed yet.
    Starting(Started),
    /// Running, and healthy if it has a health check.
    Running(Started),
    /// Running, but unhealthy. Includes its stop grace period.
    Unhealthy(Started, Duration),
    Ended {
        exit: Exit,
        /// Whether the container had a health check.
        has_check: bool,
    },
}

impl Phase {
    pub(crate) fn of(inspect: &ContainerInspectResponse) -> Self {
        let default = ContainerState::default();
        let state = inspect.state.as_ref().unwrap_or(&default);
        let health = health(inspect);
        let container = ContainerStatus {
            container_id: inspect.id.clone().unwrap_or_default(),
            pid: int32(state.pid),
            exit_code: 0,
        };

        match state.status {
            Some(Status::CREATED) => Self::Created,
            Some(Status::RUNNING | Status::PAUSED | Status::RESTARTING | Status::STOPPING) => {
                let started = Started { container, ports: published_ports(inspect) };
                match health {
                    Some(Health::STARTING) => Self::Starting(started),
                    Some(Health::UNHEALTHY) => Self::Unhealthy(started, grace(inspect)),
                    _ => Self::Running(started),
                }
            }
            _ => Self::Ended {
                // A member that exits while it is unhealthy was not stopped for that.
                exit: exit(inspect, if is_set_member(inspect) { None } else { health }, container),
                has_check: has_health_check(inspect),
            },
        }
    }

    /// Derives the phase from a list row, for a container that cannot be inspected.
    pub(crate) fn listed(listed: &ContainerSummary) -> Self {
        let container = ContainerStatus {
            container_id: listed.id.clone().unwrap_or_default(),
            ..ContainerStatus::default()
        };
        match listed.state {
            Some(Listed::CREATED) => Self::Created,
            Some(Listed::RUNNING | Listed::PAUSED | Listed::RESTARTING | Listed::STOPPING) => {
                Self::Running(Started { container, ports: Vec::new() })
            }
            _ => Self::Ended { exit: listed_exit(listed, container), has_check: false },
        }
    }

    pub(crate) fn found(self) -> FoundState {
        match self {
            Self::Created => FoundState::Prepared,
            Self::Starting(started) | Self::Running(started) | Self::Unhealthy(started, _) => {
                FoundState::Running(started)
            }
            Self::Ended { exit, .. } => FoundState::Exited(exit),
        }
    }
}

/// Returns whether the engine runs a health check for a container.
pub(crate) fn has_health_check(inspect: &ContainerInspectResponse) -> bool {
    !matches!(health(inspect), None | Some(Health::NONE | Health::EMPTY))
}

/// Returns whether a container is a member of a set.
pub(crate) fn is_set_member(inspect: &ContainerInspectResponse) -> bool {
    has_label(inspect, types::assignment::MEMBER_LABEL)
}

/// Returns whether a container that has started keeps running while its check fails.
pub(crate) fn is_kept_unhealthy(inspect: &ContainerInspectResponse) -> bool {
    is_set_member(inspect) || has_label(inspect, types::assignment::KEEP_UNHEALTHY_LABEL)
}

fn has_label(inspect: &ContainerInspectResponse, key: &str) -> bool {
    let labels = inspect.config.as_ref().and_then(|config| config.labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(key))
}

/// The task a container belongs to.
pub(crate) fn task_of(listed: &ContainerSummary) -> Option<TaskId> {
    listed.labels.as_ref()?.get(LABEL_TASK_ID)?.parse().ok()
}

/// Returns the health status. The engine also reports a paused or exited container as unhealthy, so
/// only the failing streak shows whether the check failed.
fn health(inspect: &ContainerInspectResponse) -> Option<Health> {
    let health = inspect.state.as_ref()?.health.as_ref()?;
    let check = inspect.config.as_ref().and_then(|c| c.healthcheck.as_ref());
    let retries = check.and_then(|check| check.retries).unwrap_or_default();
    let failures_min = if retries > 0 { retries } else { RETRIES_DEFAULT };
    let has_failed = health.failing_streak.unwrap_or_default() >= failures_min;
    match health.status {
        Some(Health::UNHEALTHY) if !has_failed => Some(Health::STARTING),
        status => status,
    }
}

/// The end of what the last failed health check wrote, in one line.
pub(crate) fn failed_check(state: &ContainerState) -> Option<String> {
    let mut checks = state.health.as_ref()?.log.iter().flatten();
    let output = checks.rfind(|check| check.exit_code != Some(0))?.output.as_ref()?;
    let words = output.split(|c: char| c.is_whitespace() || c.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    let excess = line.chars().count().saturating_sub(OUTPUT_CHARS_MAX);
    Some(line.chars().skip(excess).collect())
}

/// Returns the container's stop grace period.
fn grace(inspect: &ContainerInspectResponse) -> Duration {
    let config = inspect.config.as_ref();
    let secs = config.and_then(|config| u64::try_from(config.stop_timeout?).ok());
    secs.map_or(defaults::STOP_GRACE_PERIOD, Duration::from_secs)
}

/// The exit code of a process that SIGKILL has ended.
const KILLED: i32 = 137;

fn exit(
    inspect: &ContainerInspectResponse,
    health: Option<Health>,
    container: ContainerStatus,
) -> Exit {
    let default = ContainerState::default();
    let state = inspect.state.as_ref().unwrap_or(&default);
    let code = int32(state.exit_code);
    let limit = inspect.host_config.as_ref().and_then(|config| config.memory);
    let has_limit = limit.is_some_and(|bytes| bytes > 0);

    // The kernel may have killed only a child, and the main process exited later by itself.
    let was_short_of_memory = state.oom_killed == Some(true) && code != 0;
    let cause = if was_short_of_memory && code == KILLED {
        if has_limit { ExitCause::OutOfMemory } else { ExitCause::NodeOutOfMemory }
    } else if health == Some(Health::UNHEALTHY) {
        ExitCause::Unhealthy
    } else {
        ExitCause::Ended
    };

    Exit {
        code,
        cause,
        detail: match cause {
            ExitCause::Unhealthy => failed_check(state).unwrap_or_default(),
            ExitCause::Ended if was_short_of_memory && has_limit => {
                format!("{PROCESS_KILLED} for exceeding the memory limit")
            }
            ExitCause::Ended if was_short_of_memory => {
                format!("{PROCESS_KILLED}, when the node ran out of memory")
            }
            _ => state.error.clone().unwrap_or_default(),
        },
        at: time::parse(state.finished_at.as_deref().unwrap_or_default()),
        container: ContainerStatus { pid: 0, exit_code: code, ..container },
    }
}

fn listed_exit(listed: &ContainerSummary, container: ContainerStatus) -> Exit {
    // The status is like `Exited (137) 2 hours ago`, or `Dead` after a partial removal.
    let words = listed.status.as_deref().unwrap_or_default();
    let code = words.strip_prefix("Exited (").and_then(|rest| rest.split_once(')')?.0.parse().ok());
    let (cause, detail) = match code {
        Some(_) => (ExitCause::Ended, String::new()),
        None => (ExitCause::Lost, "its container is broken".to_owned()),
    };
    let exit_code = code.unwrap_or(-1);
    Exit {
        code: exit_code,
        cause,
        detail,
        container: ContainerStatus { exit_code, ..container },
        ..Exit::default()
    }
}

fn int32(value: Option<i64>) -> i32 {
    value.and_then(|value| i32::try_from(value).ok()).unwrap_or_default()
}

/// Returns the ports that the engine has published, sorted.
fn published_ports(inspect: &ContainerInspectResponse) -> Vec<PortConfig> {
    let ports = inspect.network_settings.as_ref().and_then(|net| net.ports.as_ref());

    // An engine may have that address as its default, which no new task would change.
    let is_local =
        |binding: &bollard::models::PortBinding| binding.host_ip.as_deref() == Some("127.0.0.1");
    let asks_for_localhost = |key: &String| {
        let all = inspect.host_config.as_ref().and_then(|host| host.port_bindings.as_ref());
        all.and_then(|all| all.get(key)?.as_ref()).is_some_and(|asked| asked.iter().any(is_local))
    };

    let mut list = Vec::new();
    for (key, bindings) in ports.into_iter().flatten() {
        let Some((target_port, protocol)) = parse_key(key) else {
            continue;
        };

        // One port shows once per address family, mostly with the same number.
        for binding in bindings.iter().flatten() {
            let Some(Ok(published_port)) = binding.host_port.as_deref().map(str::parse) else {
                continue;
            };
            let is_on_localhost = is_local(binding) && asks_for_localhost(key);
            let name = if is_on_localhost { types::service::LOCALHOST_PORT } else { "" };
            list.push(PortConfig {
                name: name.to_owned(),
                protocol,
                target_port,
                published_port,
                publish_mode: PublishMode::Host,
            });
        }
    }

    list.sort();
    list.dedup();
    list
}

fn parse_key(key: &str) -> Option<(u32, Protocol)> {
    let (number, protocol) = key.split_once('/')?;
    let all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = all.into_iter().find(|p| p.name() == protocol)?;
    Some((number.parse().ok()?, protocol))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::{
        ContainerConfig, Health as HealthState, HealthConfig, NetworkSettings, PortBinding,
    };

    /// Returns an inspection whose failing streak has reached the default limit.
    fn inspect(status: Status, health: Option<Health>) -> ContainerInspectResponse {
        ContainerInspectResponse {
            id: Some("abc".into()),
            state: Some(ContainerState {
                status: Some(status),
                pid: Some(42),
                exit_code: Some(7),
                finished_at: Some("2026-01-01T00:00:00Z".into()),
                health: health.map(|status| HealthState {
                    status: Some(status),
                    failing_streak: Some(RETRIES_DEFAULT),
                    ..HealthState::default()
                }),
                ..ContainerState::default()
            }),
            ..ContainerInspectResponse::default()
        }
    }

    #[test]
    fn only_a_healthy_container_counts_as_running() {
        use Phase::{Created, Running, Starting, Unhealthy};
        let phase = |health| Phase::of(&inspect(Status::RUNNING, health));
        assert!(matches!(phase(None), Running(_)));
        assert!(matches!(phase(Some(Health::NONE)), Running(_)));
        assert!(matches!(phase(Some(Health::HEALTHY)), Running(_)));
        assert!(matches!(phase(Some(Health::STARTING)), Starting(_)));
        assert!(matches!(phase(Some(Health::UNHEALTHY)), Unhealthy(..)));
        assert_eq!(Phase::of(&inspect(Status::CREATED, None)), Created);
    }

    #[test]
    fn distinguishes_exit_causes() {
        let cause = |inspect: &ContainerInspectResponse| match Phase::of(inspect) {
            Phase::Ended { exit, .. } => (exit.code, exit.cause),
            other => panic!("{other:?}"),
        };
        let ended = |health| inspect(Status::EXITED, health);
        assert_eq!(cause(&ended(None)), (7, ExitCause::Ended));
        assert_eq!(cause(&ended(Some(Health::UNHEALTHY))), (7, ExitCause::Unhealthy));
        let mut oom = ended(None);
        oom.state.as_mut().unwrap().oom_killed = Some(true);
        assert_eq!(cause(&oom), (7, ExitCause::Ended));
        let Phase::Ended { exit, .. } = Phase::of(&oom) else {
            panic!("it has ended");
        };
        assert!(exit.to_string().contains("killed earlier"), "{exit}");
        oom.state.as_mut().unwrap().exit_code = Some(137);
        assert_eq!(cause(&oom), (137, ExitCause::NodeOutOfMemory));
        oom.host_config.get_or_insert_default().memory = Some(1 << 20);
        assert_eq!(cause(&oom), (137, ExitCause::OutOfMemory));
    }

    /// Returns the inspection of a healthy container that the engine no longer checks.
    fn unchecked(status: Status) -> ContainerInspectResponse {
        let mut inspect = inspect(status, Some(Health::UNHEALTHY));
        let state = inspect.state.as_mut().unwrap();
        state.health.as_mut().unwrap().failing_streak = Some(0);
        state.exit_code = Some(0);
        inspect
    }

    #[test]
    fn a_container_that_is_no_longer_checked_is_not_unhealthy() {
        match Phase::of(&unchecked(Status::EXITED)) {
            Phase::Ended { exit, .. } => assert!(exit.is_success(), "{exit:?}"),
            other => panic!("{other:?}"),
        }
        let paused = Phase::of(&unchecked(Status::PAUSED));
        assert!(matches!(paused, Phase::Starting(_)), "{paused:?}");
    }

    #[test]
    fn uses_the_containers_health_retries() {
        let mut inspect = inspect(Status::RUNNING, Some(Health::UNHEALTHY));
        let mut with_retries = |retries| {
            inspect.config = Some(ContainerConfig {
                healthcheck: Some(HealthConfig {
                    retries: Some(retries),
                    ..HealthConfig::default()
                }),
                ..ContainerConfig::default()
            });
            Phase::of(&inspect)
        };
        assert!(matches!(with_retries(0), Phase::Unhealthy(..)));
        assert!(matches!(with_retries(3), Phase::Unhealthy(..)));
        assert!(matches!(with_retries(4), Phase::Starting(_)));
    }

    #[test]
    fn an_unhealthy_container_has_the_grace_period_it_was_made_with() {
        let mut inspect = inspect(Status::RUNNING, Some(Health::UNHEALTHY));
        let mut with_timeout = |stop_timeout| {
            inspect.config = Some(ContainerConfig { stop_timeout, ..ContainerConfig::default() });
            match Phase::of(&inspect) {
                Phase::Unhealthy(_, grace) => grace,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(with_timeout(Some(90)), Duration::from_secs(90));
        assert_eq!(with_timeout(None), defaults::STOP_GRACE_PERIOD);
    }

    #[test]
    fn a_child_killed_for_memory_does_not_spoil_a_success() {
        let mut inspect = inspect(Status::EXITED, None);
        let state = inspect.state.as_mut().unwrap();
        (state.oom_killed, state.exit_code) = (Some(true), Some(0));
        match Phase::of(&inspect) {
            Phase::Ended { exit, .. } => assert!(exit.is_success(), "{exit:?}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn derives_the_phase_from_a_list_row() {
        let listed = |state, status: &str| {
            Phase::listed(&ContainerSummary {
                id: Some("abc".into()),
                state: Some(state),
                status: Some(status.into()),
                ..ContainerSummary::default()
            })
        };
        let exit = |phase| match phase {
            Phase::Ended { exit, .. } => (exit.code, exit.cause),
            other => panic!("{other:?}"),
        };
        assert_eq!(listed(Listed::CREATED, "Created"), Phase::Created);
        let paused = listed(Listed::PAUSED, "Up 3 hours (Paused)");
        assert!(matches!(paused, Phase::Running(s) if s.container.container_id == "abc"));
        let exited = listed(Listed::EXITED, "Exited (255) 2 hours ago");
        assert_eq!(exit(exited), (255, ExitCause::Ended));
        assert_eq!(exit(listed(Listed::DEAD, "Dead")), (-1, ExitCause::Lost));
    }

    #[test]
    fn a_port_published_for_both_address_families_shows_once() {
        let binding =
            |ip: &str| PortBinding { host_ip: Some(ip.into()), host_port: Some("32768".into()) };
        let mut inspect = inspect(Status::RUNNING, None);
        let both = Some(vec![binding("0.0.0.0"), binding("::")]);
        inspect.network_settings = Some(NetworkSettings {
            ports: Some([("80/tcp".to_owned(), both), ("53/udp".to_owned(), None)].into()),
            ..NetworkSettings::default()
        });
        let Phase::Running(started) = Phase::of(&inspect) else {
            panic!("it runs");
        };
        assert_eq!(started.ports.len(), 1);
        assert_eq!((started.ports[0].target_port, started.ports[0].published_port), (80, 32768));
    }
}
