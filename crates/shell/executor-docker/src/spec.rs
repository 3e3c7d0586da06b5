//! Converts a task to the engine's container create request. Pure.

mod host;
mod mounts;
mod network;
pub(crate) mod run;

use std::collections::HashMap;

use bollard::models::{ContainerCreateBody, HealthConfig, HostConfig, NetworkingConfig};
use executor::{ExecError, TaskRun, parse_signal, task_labels};
use types::container::Healthcheck;
use types::one_off::OneOff;
use types::{ContainerSpec, Labels, defaults};

use crate::engine::ApiVersion;
use crate::quirks::API_FORWARDS_WITHOUT_GATEWAY;
use crate::secret_files::PlacedFile;

pub(crate) use host::keep_log_driver;
pub(crate) use network::{
    Endpoint, add_search_domains, endpoints, entry_ports, host_ports, nominal_gateway, port_key,
};

/// The kernel's limit on the length of a host name.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Builds the create request of a task. `spec` has its templates expanded, and `files` has the
/// paths of its secrets and configs.
///
/// # Errors
///
/// [`ExecError::Rejected`] if the engine does not support a setting.
pub(crate) fn create_body(
    run: &TaskRun,
    spec: &ContainerSpec,
    files: &[PlacedFile],
    api: ApiVersion,
    has_selinux: bool,
) -> Result<ContainerCreateBody, ExecError> {
    // The pattern lists every field, so that a new field is a compile error until it is handled.
    #[rustfmt::skip]
    let ContainerSpec {
        image, command, args, hostname, env, dir, user, tty, open_stdin, healthcheck,
        stop_signal, stop_grace_period,
        // Handled by `host_config`.
        groups: _, isolation: _, pids_limit: _, sysctls: _, capability_add: _, capability_drop: _,
        ulimits: _, oom_score_adj: _, privileges: _, init: _, read_only: _, hosts: _, dns: _,
        // Handled by `mounts::add`, which receives secrets and configs as `files`.
        mounts: _, secrets: _, configs: _,
        // Handled by `task_labels` and by the image pull.
        labels: _, pull_options: _,
    } = spec;
    if image.is_empty() {
        return Err(ExecError::rejected("the service names no image"));
    }

    let ports = host_ports(run)?;
    let exposed: Vec<_> = ports.iter().map(port_key).collect();
    let mut host_config = host_config(run, spec)?;
    mounts::add(&mut host_config, spec, files, api, has_selinux)?;
    network::add(&mut host_config, run, &ports)?;

    let mut endpoints = endpoints(run)?;
    network::add_cluster_dns(&mut host_config, &endpoints);
    if api < API_FORWARDS_WITHOUT_GATEWAY {
        network::add_nominal_gateway(&mut endpoints);
    }
    let networking_config = endpoints.into_iter().next().map(|first| NetworkingConfig {
        endpoints_config: Some(HashMap::from([(first.name, first.settings)])),
    });

    Ok(ContainerCreateBody {
        hostname: host_name(hostname)?,
        user: text(user),
        exposed_ports: some(exposed),
        tty: Some(*tty),
        open_stdin: Some(*open_stdin),
        // The end of the client's input must reach the process.
        stdin_once: (*open_stdin && awaits_client(run)).then_some(true),
        env: some(env.clone()),
        cmd: some(args.clone()),
        healthcheck: healthcheck.as_ref().map(health).transpose()?,
        image: text(image),
        working_dir: text(dir),
        entrypoint: some(command.clone()),
        labels: Some(map(&task_labels(run))),
        stop_signal: signal(stop_signal)?,
        stop_timeout: Some(stop_timeout_secs(*stop_grace_period)),
        host_config: Some(host_config),
        networking_config,
        ..ContainerCreateBody::default()
    })
}

/// Whether a task starts only after a client has attached to it.
pub(crate) fn awaits_client(run: &TaskRun) -> bool {
    OneOff::of(&run.task.service_spec) == Some(OneOff::Attached)
}

/// Builds the host configuration, except for mounts and ports.
fn host_config(run: &TaskRun, spec: &ContainerSpec) -> Result<HostConfig, ExecError> {
    let dns = spec.dns.clone().unwrap_or_default();
    let sysctls: HashMap<_, _> = spec.sysctls.clone().into_iter().collect();
    let mut config = HostConfig {
        pids_limit: (spec.pids_limit != 0).then_some(spec.pids_limit),
        ulimits: some(host::ulimits(spec)),
        oom_score_adj: (spec.oom_score_adj != 0).then_some(spec.oom_score_adj),
        cap_add: some(spec.capability_add.clone()),
        cap_drop: some(spec.capability_drop.clone()),
        sysctls: (!sysctls.is_empty()).then_some(sysctls),
        group_add: some(spec.groups.clone()),
        init: spec.init,
        isolation: host::isolation(spec.isolation),
        readonly_rootfs: Some(spec.read_only),
        extra_hosts: some(host::extra_hosts(&spec.hosts)?),
        dns: some(dns.nameservers),
        dns_search: some(dns.search),
        dns_options: some(dns.options),
        security_opt: some(host::security_options(spec.privileges.as_ref())?),
        log_config: host::log_config(run),
        ..HostConfig::default()
    };

    host::add_resources(&mut config, run.task.spec())?;
    crate::sealed::restrict(&mut config, run);
    Ok(config)
}

/// Lowers a CPU limit to what the node has, if that is known: the engine refuses a higher one.
pub(crate) fn fit_cpus(body: &mut ContainerCreateBody, nano_cpus: i64) {
    if nano_cpus > 0
        && let Some(host) = &mut body.host_config
    {
        host.nano_cpus = host.nano_cpus.map(|limit| limit.min(nano_cpus));
    }
}

fn host_name(name: &str) -> Result<Option<String>, ExecError> {
    match name.len() {
        ..=HOSTNAME_BYTES_MAX => Ok(text(name)),
        length => Err(ExecError::rejected(format!(
            "the host name {name:?} has {length} characters, at most {HOSTNAME_BYTES_MAX} fit"
        ))),
    }
}

fn signal(name: &str) -> Result<Option<String>, ExecError> {
    if !name.is_empty() {
        let refuse = |error| ExecError::rejected(format!("stop signal: {error}"));
        parse_signal(name).map_err(refuse)?;
    }
    Ok(text(name))
}

/// Rounds a grace period up to whole seconds, which the engine requires.
pub(crate) fn stop_timeout_secs(grace: Option<std::time::Duration>) -> i64 {
    let grace = grace.unwrap_or(defaults::STOP_GRACE_PERIOD);
    let secs = grace.as_secs() + u64::from(grace.subsec_nanos() > 0);
    i64::try_from(secs).unwrap_or(i64::MAX)
}

fn health(check: &Healthcheck) -> Result<HealthConfig, ExecError> {
    let nanos = |d: Option<std::time::Duration>| {
        let nanos = |d: std::time::Duration| {
            i64::try_from(d.as_nanos())
                .map_err(|_| ExecError::rejected("a time of the health check is too long"))
        };
        d.map(nanos).transpose()
    };
    Ok(HealthConfig {
        test: some(check.test.clone()),
        interval: nanos(check.interval)?,
        timeout: nanos(check.timeout)?,
        retries: Some(i64::from(check.retries)),
        start_period: nanos(check.start_period)?,
        start_interval: nanos(check.start_interval)?,
    })
}

/// `None` for an empty text: the engine takes the image's value then.
fn text(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

/// `None` for an empty list: the engine takes the image's value then.
fn some<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

fn map(labels: &Labels) -> HashMap<String, String> {
    labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect()
}

#[cfg(test)]
mod tests;
