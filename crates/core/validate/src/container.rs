//! Validates container specs.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use types::ContainerSpec;
use types::container::{ConfigTarget, CredentialSpec, FileTarget, Healthcheck, Mount, MountKind};

use crate::counts::{Counted, Counts};
use crate::image::parse_image;
use crate::problem::Check;

/// The minimum for the durations of a health check. Zero selects the default.
const HEALTH_TIME_MIN: Duration = Duration::from_millis(1);

pub(crate) const PATH: &str = "task.container";

impl Counted for ContainerSpec {
    fn count(&self, counts: &mut Counts) {
        // The pattern has no `..`, so a new field causes a compile error until it is listed here.
        #[rustfmt::skip]
        let Self {
            labels, command, args, env, groups, sysctls, capability_add, capability_drop, ulimits,
            secrets, configs, hosts, mounts, dns, healthcheck,
            // `check_container` checks these fields.
            image: _, pids_limit: _, oom_score_adj: _, privileges: _, stop_signal: _,
            // Any value is valid.
            hostname: _, dir: _, user: _, pull_options: _, isolation: _, init: _, tty: _,
            open_stdin: _, read_only: _, stop_grace_period: _,
        } = self;

        counts.add("task.container.labels", labels.len());
        counts.add("task.container.command", command.len());
        counts.add("task.container.args", args.len());
        counts.add("task.container.env", env.len());
        counts.add("task.container.groups", groups.len());
        counts.add("task.container.sysctls", sysctls.len());
        counts.add("task.container.capability_add", capability_add.len());
        counts.add("task.container.capability_drop", capability_drop.len());
        counts.add("task.container.ulimits", ulimits.len());
        counts.add("task.container.secrets", secrets.len());
        counts.add("task.container.configs", configs.len());
        counts.add("task.container.hosts", hosts.len());
        counts.add("task.container.mounts", mounts.len());

        for volume in mounts.iter().filter_map(|mount| mount.volume.as_ref()) {
            counts.add("task.container.mounts", volume.labels.len());
            counts.options("task.container.mounts", &volume.driver);
        }
        if let Some(dns) = dns {
            let entries = dns.nameservers.len() + dns.search.len() + dns.options.len();
            counts.add("task.container.dns", entries);
        }
        if let Some(health) = healthcheck {
            counts.add("task.container.healthcheck.test", health.test.len());
        }
    }
}

/// Checks a container spec.
pub(crate) fn check_container(check: &mut Check, spec: &ContainerSpec) {
    if let Err(error) = parse_image(&spec.image) {
        check.fail(format_args!("{PATH}.image"), error);
    }
    check_env(check, &spec.env);
    check_mounts(check, &spec.mounts);
    if let Some(health) = &spec.healthcheck {
        check_health(check, health);
    }
    check_files(check, spec);
    check_credential_spec(check, spec);
    check_limits(check, spec);

    for (index, line) in spec.hosts.iter().enumerate() {
        let mut words = line.split_whitespace();
        // The engine replaces `host-gateway` with the address of its host.
        let is_address =
            |word: &str| word == "host-gateway" || word.parse::<std::net::IpAddr>().is_ok();
        check.require(
            words.next().is_some_and(is_address) && words.next().is_some(),
            format_args!("{PATH}.hosts[{index}]"),
            format_args!("{line:?} is not an IP address and host names, such as 10.0.0.1 db"),
        );
    }

    for (index, server) in spec.dns.iter().flat_map(|dns| &dns.nameservers).enumerate() {
        check.require(
            server.parse::<std::net::IpAddr>().is_ok(),
            format_args!("{PATH}.dns.nameservers[{index}]"),
            format_args!("{server:?} is not an IP address"),
        );
    }
}

fn check_env(check: &mut Check, env: &[String]) {
    for (index, entry) in env.iter().enumerate() {
        let name = entry.split('=').next().unwrap_or_default();
        check.require(
            !name.is_empty() && !entry.contains('\0'),
            format_args!("{PATH}.env[{index}]"),
            format_args!("{name:?} is not the name of a variable, write NAME=VALUE"),
        );
    }
}

fn check_mounts(check: &mut Check, mounts: &[Mount]) {
    let mut targets = BTreeSet::new();
    for (index, mount) in mounts.iter().enumerate() {
        let path = format!("{PATH}.mounts[{index}]");
        let target = &mount.target;
        let has_drive_letter = target.as_bytes().get(1) == Some(&b':');
        check.require(
            target.starts_with(['/', '{', '\\']) || has_drive_letter,
            format_args!("{path}.target"),
            format_args!("{target:?} is not an absolute path in the container"),
        );

        check.require(
            targets.insert(target),
            format_args!("{path}.target"),
            format_args!("{target:?} is the target of another mount too"),
        );
        check_source(check, &path, mount);

        let size = mount.tmpfs.as_ref().map_or(0, |tmpfs| tmpfs.size_bytes);
        check.require(
            size >= 0,
            format_args!("{path}.tmpfs.size_bytes"),
            "a size cannot be negative",
        );
    }
}

fn check_source(check: &mut Check, path: &str, mount: &Mount) {
    let source = &mount.source;
    let path = format_args!("{path}.source");
    match mount.kind {
        MountKind::Bind => {
            let has_drive_letter = source.as_bytes().get(1) == Some(&b':');
            check.require(
                source.starts_with(['/', '{', '\\']) || has_drive_letter,
                path,
                format_args!("{source:?} is not an absolute path of the node"),
            );
        }
        MountKind::Tmpfs => {
            check.require(source.is_empty(), path, "a tmpfs has no source, leave it empty")
        }
        MountKind::Npipe | MountKind::Cluster => {
            check.require(!source.is_empty(), path, "a source is required");
        }
        MountKind::Volume => {}
    }
}

fn check_health(check: &mut Check, health: &Healthcheck) {
    let path = format_args!("{PATH}.healthcheck");
    let times = [
        ("interval", health.interval),
        ("timeout", health.timeout),
        ("start_period", health.start_period),
        ("start_interval", health.start_interval),
    ];
    for (name, time) in times {
        let time = time.unwrap_or_default();
        check.require(
            time.is_zero() || time >= HEALTH_TIME_MIN,
            format_args!("{path}.{name}"),
            "a time is 0 (the image's own) or at least 1 ms",
        );
    }

    let kind = health.test.first().map(String::as_str);
    let known = matches!(kind, None | Some("" | "NONE" | "CMD" | "CMD-SHELL"));
    check.require(known, format_args!("{path}.test"), "a test begins with NONE, CMD or CMD-SHELL");
}

fn check_files(check: &mut Check, spec: &ContainerSpec) {
    let mut names = BTreeSet::new();
    for (index, secret) in spec.secrets.iter().enumerate() {
        let path = format!("{PATH}.secrets[{index}]");
        check.require(
            !secret.secret_name.is_empty(),
            format_args!("{path}.name"),
            "the name of the secret is required besides its id",
        );
        check_file(check, &path, secret.file.as_ref(), &mut names);
    }

    let mut names = BTreeSet::new();
    for (index, config) in spec.configs.iter().enumerate() {
        let path = format!("{PATH}.configs[{index}]");
        check.require(
            !config.config_name.is_empty(),
            format_args!("{path}.name"),
            "the name of the config is required besides its id",
        );
        if let ConfigTarget::File(file) = &config.target {
            check_file(check, &path, Some(file), &mut names);
        }
    }
}

fn check_file<'a>(
    check: &mut Check,
    path: impl fmt::Display,
    file: Option<&'a FileTarget>,
    names: &mut BTreeSet<&'a str>,
) {
    let Some(file) = file.filter(|f| !f.name.is_empty()) else {
        return check
            .fail(format_args!("{path}.file"), "a file name is required, the task finds it there");
    };
    check.require(
        names.insert(&file.name),
        format_args!("{path}.file"),
        format_args!("{:?} is the file of another reference too", file.name),
    );
}

fn check_credential_spec(check: &mut Check, spec: &ContainerSpec) {
    let privileges = spec.privileges.as_ref();
    let wanted = privileges.and_then(|p| p.credential_spec.as_ref());
    if let Some(CredentialSpec::Config(id)) = wanted {
        let listed = spec
            .configs
            .iter()
            .any(|c| c.target == ConfigTarget::Runtime && c.config_id.to_string() == *id);
        check.require(
            listed,
            format_args!("{PATH}.privileges.credential_spec"),
            format_args!("config {id} must also be a config of the container, target runtime"),
        );
    }
}

fn check_limits(check: &mut Check, spec: &ContainerSpec) {
    check.require(
        spec.pids_limit >= -1,
        format_args!("{PATH}.pids_limit"),
        "a limit of processes is positive, or 0 or -1 for none",
    );
    check.require(
        (-1000..=1000).contains(&spec.oom_score_adj),
        format_args!("{PATH}.oom_score_adj"),
        "the adjustment is between -1000 and 1000",
    );

    for (index, limit) in spec.ulimits.iter().enumerate() {
        let unlimited = limit.hard < 0;
        check.require(
            !limit.name.is_empty() && (unlimited || limit.soft <= limit.hard),
            format_args!("{PATH}.ulimits[{index}]"),
            "a limit has a name, and its soft value is not above the hard one",
        );
    }

    let signal = &spec.stop_signal;
    check.require(
        signal.chars().all(|c| c.is_ascii_alphanumeric() || c == '+' || c == '-'),
        format_args!("{PATH}.stop_signal"),
        format_args!("{signal:?} is not a signal, such as SIGTERM or 15"),
    );
}
