//! The resource, security, hosts and logging settings of a container.

use bollard::models::{HostConfig, HostConfigIsolationEnum, HostConfigLogConfig, ResourcesUlimits};
use executor::{ExecError, TaskRun};
use types::ContainerSpec;
use types::container::{Isolation, Privileges, Seccomp, SelinuxContext};
use types::task::TaskSpec;

use super::{map, text};

/// Sets the CPU, memory and swap limits. Reservations are not passed to the engine: they are meant
/// for the scheduler, and the engine rejects small values.
pub(super) fn add_resources(host: &mut HostConfig, spec: &TaskSpec) -> Result<(), ExecError> {
    let positive = |amount: i64| (amount > 0).then_some(amount);
    let resources = &spec.resources;
    if let Some(limits) = &resources.limits {
        host.nano_cpus = positive(limits.nano_cpus);
        host.memory = positive(limits.memory_bytes);
    }
    host.memory_swappiness = resources.memory_swappiness.filter(|value| *value >= 0);
    host.memory_swap = match (resources.swap_bytes, host.memory) {
        (None, _) => None,
        (Some(..0), _) => Some(-1),
        // The engine counts memory and swap together.
        (Some(swap), Some(memory)) => Some(memory.saturating_add(swap)),
        (Some(_), None) => {
            return Err(ExecError::rejected("a swap limit needs a memory limit beside it"));
        }
    };
    Ok(())
}

pub(super) fn ulimits(spec: &ContainerSpec) -> Vec<ResourcesUlimits> {
    let ulimit = |limit: &types::container::Ulimit| ResourcesUlimits {
        name: Some(limit.name.clone()),
        soft: Some(limit.soft),
        hard: Some(limit.hard),
    };
    spec.ulimits.iter().map(ulimit).collect()
}

pub(super) fn isolation(isolation: Isolation) -> Option<HostConfigIsolationEnum> {
    match isolation {
        Isolation::Default => None,
        Isolation::Process => Some(HostConfigIsolationEnum::PROCESS),
        Isolation::Hyperv => Some(HostConfigIsolationEnum::HYPERV),
    }
}

/// Converts hosts file lines, `IP name [name…]`, to the engine's form, `name:IP`.
pub(super) fn extra_hosts(lines: &[String]) -> Result<Vec<String>, ExecError> {
    let mut hosts = Vec::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        let names: Vec<_> = words.collect();
        if names.is_empty() {
            return Err(ExecError::rejected(format!(
                "the hosts entry {line:?} is not an address and a name"
            )));
        }
        hosts.extend(names.into_iter().map(|name| format!("{name}:{address}")));
    }
    Ok(hosts)
}

pub(super) fn security_options(privileges: Option<&Privileges>) -> Result<Vec<String>, ExecError> {
    let Some(privileges) = privileges else {
        return Ok(Vec::new());
    };
    if privileges.credential_spec.is_some() {
        return Err(ExecError::rejected("credential specs exist only on Windows nodes"));
    }

    let mut options = Vec::new();
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".to_owned());
    }
    match &privileges.seccomp {
        None | Some(Seccomp::Default) => {}
        Some(Seccomp::Unconfined) => options.push("seccomp=unconfined".to_owned()),
        Some(Seccomp::Custom(profile)) => {
            let profile = std::str::from_utf8(profile)
                .map_err(|_| ExecError::rejected("the seccomp profile is not UTF-8 text"))?;
            options.push(format!("seccomp={profile}"));
        }
    }
    if privileges.apparmor_disabled == Some(true) {
        options.push("apparmor=unconfined".to_owned());
    }
    if let Some(context) = &privileges.selinux_context {
        options.extend(selinux_options(context));
    }
    Ok(options)
}

fn selinux_options(context: &SelinuxContext) -> Vec<String> {
    if context.disable {
        return vec!["label=disable".to_owned()];
    }
    let parts = [
        ("user", &context.user),
        ("role", &context.role),
        ("type", &context.kind),
        ("level", &context.level),
    ];
    let set = parts.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(key, value)| format!("label={key}:{value}")).collect()
}

pub(super) fn log_config(run: &TaskRun) -> Option<HostConfigLogConfig> {
    let allocated = run.task.log_driver.as_deref();
    let driver = allocated.or(run.task.spec().log_driver.as_ref())?;
    // Options without a name are for the engine's default driver.
    Some(HostConfigLogConfig { typ: text(&driver.name), config: Some(map(&driver.options)) })
}

/// Drops the cluster's default log rotation if the engine is configured with a different log
/// driver.
pub(crate) fn keep_log_driver(
    body: &mut bollard::models::ContainerCreateBody,
    run: &TaskRun,
    engine: Option<&bollard::models::SystemInfo>,
) {
    let rotation = types::defaults::log_rotation();
    let is_default =
        run.task.spec().log_driver.is_none() && run.task.log_driver.as_deref() == Some(&rotation);
    let engine_driver = engine.and_then(|info| info.logging_driver.as_ref());
    let has_other_driver = engine_driver.is_some_and(|name| *name != rotation.name);

    if is_default
        && has_other_driver
        && let Some(host) = &mut body.host_config
    {
        host.log_config = None;
    }
}
