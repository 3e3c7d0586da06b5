//! The keys of a service and how each dialect handles them. The manual's table is generated from
//! this list.

use docker_cli::flags::lists::List;
use docker_cli::parse::scalar;

use super::service::Builder;
use super::{
    AddedKey, container, credential_spec, deploy, files, health, mounts, networks, ports, run,
};
use crate::error::Result;
use crate::field::Field;

type Convert = fn(&mut Builder<'_>, &Field<'_>) -> Result<()>;

#[derive(Clone, Copy)]
enum Rule {
    Convert(Convert),
    /// Converted, although `docker stack` leaves it out.
    Added(Convert),
    /// Read by the loader, or together with another key.
    Elsewhere,
    /// Has no effect on a running container under Docker either.
    NoEffect,
    /// Left out with a warning.
    LeftOut,
    /// Refused, with the note as the hint.
    Refused,
}

struct Key {
    name: &'static str,
    compose: Rule,
    stack: Rule,
    note: &'static str,
}

const fn key(name: &'static str, compose: Rule, stack: Rule, note: &'static str) -> Key {
    Key { name, compose, stack, note }
}

/// A key that both dialects convert in the same way.
const fn both(name: &'static str, convert: Convert, note: &'static str) -> Key {
    key(name, Rule::Convert(convert), Rule::Convert(convert), note)
}

/// A key that both dialects convert, and that `docker stack` leaves out.
const fn added(name: &'static str, convert: Convert, note: &'static str) -> Key {
    key(name, Rule::Convert(convert), Rule::Added(convert), note)
}

/// A key that only the Compose dialect converts.
const fn compose(name: &'static str, convert: Convert, note: &'static str) -> Key {
    key(name, Rule::Convert(convert), Rule::LeftOut, note)
}

/// A key that `docker stack` leaves out and that a service spec cannot express.
const fn missing(name: &'static str, hint: &'static str) -> Key {
    key(name, Rule::Refused, Rule::LeftOut, hint)
}

const fn refused(name: &'static str, hint: &'static str) -> Key {
    key(name, Rule::Refused, Rule::Refused, hint)
}

/// A key that both dialects support without a conversion of its own.
const fn loaded(name: &'static str, note: &'static str) -> Key {
    key(name, Rule::Elsewhere, Rule::Elsewhere, note)
}

pub(super) const BUILD_HINT: &str =
    "name the image with `image` and push it, or deploy with the compose command";
pub(super) const REMOVE_HINT: &str = "remove the key";
const CPU_HINT: &str = "limit the processor time with `cpus`";
pub(super) const NAMESPACE_HINT: &str =
    "tasks can share only their network namespace; use `host` in both services, or remove the key";
const HOOK_HINT: &str = "run the command in the entrypoint, or in a service that others depend on";

#[rustfmt::skip]
const KEYS: &[Key] = &[
    missing("annotations", "use `labels`"),
    key("attach", Rule::Elsewhere, Rule::LeftOut, "`false` hides the output in `compose up`"),
    missing("blkio_config", REMOVE_HINT),
    key("build", Rule::Elsewhere, Rule::LeftOut, "built locally and pushed to the cluster"),
    both("cap_add", |b, v| b.texts(List::CapAdd, v), ""),
    both("cap_drop", |b, v| b.texts(List::CapDrop, v), ""),
    added("cgroup", run::setting, "`host` needs `--allow host-namespaces`"),
    missing("cgroup_parent", REMOVE_HINT),
    added("cgroupns_mode", run::setting, "`host` needs `--allow host-namespaces`"),
    both("command", |b, v| v.words().map(|words| b.container.args = words), ""),
    both("configs", files::references, ""),
    loaded("container_name", "becomes a network alias"),
    missing("cpu_count", CPU_HINT),
    missing("cpu_percent", CPU_HINT),
    missing("cpu_period", CPU_HINT),
    missing("cpu_quota", CPU_HINT),
    missing("cpu_rt_period", CPU_HINT),
    missing("cpu_rt_runtime", CPU_HINT),
    added("cpu_shares", run::setting, ""),
    added("cpus", |b, v| deploy::short_amount(b, ("limit", "cpus"), v), ""),
    added("cpuset", run::setting, ""),
    both("credential_spec", credential_spec::credentials, "Windows nodes only"),
    both("depends_on", health::depends_on,
        "a service that others wait for to complete becomes a job"),
    both("deploy", deploy::deploy, "`resources.reservations.devices` works like `gpus`"),
    key("develop", Rule::NoEffect, Rule::LeftOut, ""),
    added("device_cgroup_rules", |b, v| b.texts(List::DeviceRule, v), "needs `--allow devices`"),
    added("devices", run::devices, "needs `--allow devices`"),
    both("dns", |b, v| b.texts(List::Dns, v), ""),
    both("dns_opt", |b, v| b.texts(List::DnsOption, v), ""),
    both("dns_search", |b, v| b.texts(List::DnsSearch, v), ""),
    added("domainname", run::setting, ""),
    both("entrypoint", container::entrypoint, "an empty value clears it in `compose up` only"),
    both("env_file", container::env_files, ""),
    both("environment", container::environment, ""),
    key("expose", Rule::NoEffect, Rule::NoEffect, "all ports are open within a network"),
    loaded("extends", ""),
    missing("external_links", "put both services on an external network"),
    both("extra_hosts", container::hosts, ""),
    both("gpus", run::requests, "needs `--allow devices`; tasks do not share these GPUs"),
    both("group_add", |b, v| b.texts(List::Group, v), ""),
    both("healthcheck", health::health, ""),
    both("hostname", container::setting, "also a network alias in `compose up`"),
    loaded("image", ""),
    both("init", container::setting, ""),
    added("ipc", run::setting, "`host` needs `--allow host-namespaces`; not `service:`"),
    both("isolation", container::setting, ""),
    both("label_file", container::label_files, ""),
    both("labels", |b, v| b.pairs(List::ContainerLabel, v), "labels of the containers"),
    both("links", health::links, "becomes a dependency and a network alias"),
    both("logging", container::logging, ""),
    missing("mac_address", REMOVE_HINT),
    added("mem_limit", |b, v| deploy::short_amount(b, ("limit", "memory"), v), ""),
    added("mem_reservation", |b, v| deploy::short_amount(b, ("reserve", "memory"), v),
        "also counted by the scheduler"),
    added("mem_swappiness", container::setting, ""),
    // It is converted last, because it depends on the memory limit.
    added("memswap_limit", |_, _| Ok(()), ""),
    refused("models", "run the model server as a service"),
    added("network_mode", super::network_mode::convert,
        "`host`, `bridge`, `none` or [`service:NAME`](../guides/shared-networks.md)"),
    both("networks", networks::attach_all,
        "a single replica can have a [static address](../guides/networking.md#choose-an-address)"),
    missing("oom_kill_disable", "lower `oom_score_adj`"),
    both("oom_score_adj", container::setting, ""),
    added("pid", run::setting, "`host` needs `--allow host-namespaces`; not `service:`"),
    both("pids_limit", deploy::pids, ""),
    added("platform", deploy::platform, "chooses nodes of that platform; nothing is emulated"),
    both("ports", ports::publish, "see [Ports](#ports)"),
    refused("post_start", HOOK_HINT),
    refused("pre_start", HOOK_HINT),
    refused("pre_stop", HOOK_HINT),
    added("privileged", run::privileged, "needs `--allow privileged`"),
    loaded("profiles", ""),
    refused("provider", "run it as a service with an `image`"),
    compose("pull_policy", container::pull_policy,
        "says when the tag is resolved again; with `never`, nodes do not pull"),
    missing("pull_refresh_after", "use `pull_policy: always`"),
    both("read_only", container::setting, ""),
    both("restart", deploy::restart, ""),
    both("runtime", run::setting, "chooses nodes that have it"),
    both("scale", |b, v| b.value("replicas", v).map(|n| b.args.replicas = n), ""),
    both("secrets", files::references, ""),
    added("security_opt", run::security, "most options need `--allow unconfined`"),
    added("shm_size", run::setting, ""),
    both("stdin_open", container::setting, ""),
    both("stop_grace_period", |b, v| {
        let period = b.parsed("stop-grace-period", v, scalar::duration);
        period.map(|period| b.args.container.stop_grace_period = period)
    }, ""),
    both("stop_signal", container::setting, ""),
    missing("storage_opt", REMOVE_HINT),
    both("sysctls", |b, v| b.pairs(List::Sysctl, v), ""),
    both("tmpfs", mounts::tmpfs, ""),
    both("tty", container::setting, ""),
    both("ulimits", container::ulimits, ""),
    refused("use_api_socket", "bind `/var/run/docker.sock` with `volumes`"),
    both("user", container::setting, ""),
    added("userns_mode", run::setting, "`host` needs `--allow host-namespaces`"),
    added("uts", run::setting, "`host` needs `--allow host-namespaces`"),
    both("volumes", mounts::volumes, ""),
    loaded("volumes_from", "only volumes in the file; the other service must have one"),
    both("working_dir", container::setting, ""),
];

/// Applies one key of a service.
pub(super) fn apply(builder: &mut Builder<'_>, name: &str, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    match name {
        "x-keep-logs" if !value.is_null() && !value.boolean()? => {
            builder.add(List::ContainerLabel, [format!("{}=false", types::kept_logs::LABEL)]);
            return Ok(());
        }
        "x-members" if !value.is_empty() => {
            builder.args.options.members = builder.value("members", value)?;
            return Ok(());
        }
        "x-routes" if !value.is_empty() => return super::routes::convert(builder, value),
        "x-scale" if !value.is_empty() && super::routes::is_scale(builder, value)? => {
            return super::routes::scale(builder, value);
        }
        _ => {}
    }

    // An empty entrypoint clears that of the image. Other empty values have no effect.
    let is_cleared = name == "entrypoint" && !value.is_null();
    if name.starts_with("x-") || (value.is_empty() && !is_cleared) {
        return Ok(());
    }

    let Some(key) = KEYS.iter().find(|key| key.name == name) else {
        return value.fail("unknown key");
    };
    let rule = if context.is_compose() { key.compose } else { key.stack };
    match rule {
        Rule::Convert(convert) => convert(builder, value)?,
        Rule::Elsewhere | Rule::NoEffect => {}
        Rule::Added(convert) => {
            builder.added_keys.push(AddedKey::Setting(key.name));
            convert(builder, value)?;
        }
        Rule::LeftOut => context.ignore(value.path.clone()),
        // Accept an unsupported feature that is turned off, such as `oom_kill_disable: false`.
        Rule::Refused if value.boolean() == Ok(false) => {}
        Rule::Refused => context.refuse(value, key.note),
    }
    Ok(())
}

/// The keys of a service as a Markdown table.
pub fn key_table() -> String {
    let word = |rule| match rule {
        Rule::Convert(_) | Rule::Added(_) | Rule::Elsewhere => "supported",
        Rule::NoEffect => "no effect",
        Rule::LeftOut => "left out",
        Rule::Refused => "refused",
    };

    let rows = KEYS.iter().map(|key| {
        let compose = word(key.compose);
        let stack = word(key.stack);
        format!("| `{}` | {compose} | {stack} | {} |\n", key.name, key.note)
    });
    let head = "| Key | `compose up` | `stack deploy` | Notes |\n|---|---|---|---|\n";
    rows.fold(head.to_owned(), |table, row| table + &row)
}
