//! The flags that concern the container and its health check, and what they do to its spec.

use std::time::Duration;

use clap::Args;
use wire::api::config_reference::Target as ConfigTarget;
use wire::api::container_spec::{DnsConfig, Isolation};
use wire::api::privileges::CredentialSpec;
use wire::api::privileges::credential_spec::Source;
use wire::api::secret_reference::Target as SecretTarget;
use wire::api::{ConfigReference, ContainerSpec, HealthConfig, RuntimeTarget, SecretReference};

use super::edit::{Edit, not_empty};
use super::error::{Result, SpecError};
use crate::flags::lists::{Edits, List};
use crate::parse::reference::{self, FileReference, Ids};
use crate::parse::scalar::{self, wire_duration};
use crate::parse::{capability, env, mount, resource, words};

/// How containers are made.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Container")]
pub struct ContainerArgs {
    /// Host name of the containers
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// User, or user and group (format: <name|uid>[:<group|gid>])
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory inside the containers
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Override the entrypoint of the image
    #[arg(long, value_name = "COMMAND")]
    pub entrypoint: Option<String>,
    /// Allocate a terminal
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub tty: Option<bool>,
    /// Keep standard input open
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub stdin_open: Option<bool>,
    /// Run an init inside the containers that forwards signals and reaps processes
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub init: Option<bool>,
    /// Mount the root file system read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub read_only: Option<bool>,
    /// Signal that stops a container gracefully
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,
    /// Time to wait after the stop signal before killing a container (default 10s)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub stop_grace_period: Option<Duration>,
    /// Isolation on Windows
    #[arg(long, value_parser = ["default", "process", "hyperv"])]
    pub isolation: Option<String>,
    /// Credential spec for a managed account (config://, file:// or registry://)
    #[arg(long, value_name = "SPEC")]
    pub credential_spec: Option<String>,
    /// Out-of-memory (OOM) score adjustment of the containers (-1000 to 1000)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(-1000..=1000))]
    pub oom_score_adj: Option<i64>,
    /// Logging driver ("" for the default of each engine)
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Logging driver option
    #[arg(long = "log-opt", value_name = "KEY=VALUE")]
    pub log_opts: Vec<String>,
}

/// Health checks.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Health check")]
pub struct HealthArgs {
    /// Health check command, run in a shell
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Health check command, run without a shell
    #[arg(long, value_name = "COMMAND", conflicts_with = "health_cmd")]
    pub health_exec: Option<String>,
    /// Time between checks
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub health_interval: Option<Duration>,
    /// Timeout for one check
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub health_timeout: Option<Duration>,
    /// Consecutive failures that make a container unhealthy
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub health_retries: Option<i32>,
    /// Startup period during which failures do not count
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub health_start_period: Option<Duration>,
    /// Time between checks during the start period
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub health_start_interval: Option<Duration>,
    /// Disable the image's health check
    #[arg(long, conflicts_with_all = ["health_cmd", "health_exec", "health_interval",
        "health_timeout", "health_retries", "health_start_period", "health_start_interval"])]
    pub no_healthcheck: bool,
}

/// Applies the single-valued container flags.
///
/// # Errors
/// If a value cannot be read, naming its flag.
pub fn apply(container: &mut ContainerSpec, args: &ContainerArgs, ids: &Ids) -> Result<()> {
    // The pattern lists every field, so a new field is a compile error until it is handled here.
    #[rustfmt::skip]
    let ContainerSpec {
        hostname, user, dir, stop_signal, command, tty, open_stdin, read_only, init, oom_score_adj,
        stop_grace_period,
        // Set below.
        isolation: _, privileges: _, healthcheck: _,
        // In `lists`.
        labels: _, sysctls: _, groups: _, env: _, mounts: _, secrets: _, configs: _, dns_config: _,
        hosts: _, ulimits: _, capability_add: _, capability_drop: _,
        // From the arguments, the resources and the registry's credentials.
        image: _, args: _, pids_limit: _, pull_options: _,
    } = container;

    let texts = [
        (&args.hostname, hostname),
        (&args.user, user),
        (&args.workdir, dir),
        (&args.stop_signal, stop_signal),
    ];
    for (given, field) in texts {
        if let Some(text) = given {
            field.clone_from(text);
        }
    }
    if let Some(entrypoint) = &args.entrypoint {
        let refuse = |why| SpecError::flag("entrypoint", entrypoint, why);
        *command = words::split(entrypoint).map_err(refuse)?;
    }

    *tty = args.tty.unwrap_or(*tty);
    *open_stdin = args.stdin_open.unwrap_or(*open_stdin);
    *read_only = args.read_only.unwrap_or(*read_only);
    *init = args.init.or(*init);
    *oom_score_adj = args.oom_score_adj.unwrap_or(*oom_score_adj);
    if let Some(grace) = args.stop_grace_period {
        *stop_grace_period = Some(wire_duration(grace));
    }
    if let Some(isolation) = &args.isolation {
        container.set_isolation(match isolation.as_str() {
            "process" => Isolation::Process,
            "hyperv" => Isolation::Hyperv,
            _ => Isolation::Default,
        });
    }

    match &args.credential_spec {
        Some(text) => set_credential_spec(container, text, ids),
        None => Ok(()),
    }
}

/// The config that a credential spec names.
pub fn credential_config(text: &str) -> Option<&str> {
    text.strip_prefix("config://")
}

fn set_credential_spec(container: &mut ContainerSpec, text: &str, ids: &Ids) -> Result<()> {
    let source = match text.split_once("://") {
        Some(("file", path)) => Source::File(path.to_owned()),
        Some(("registry", name)) => Source::Registry(name.to_owned()),
        Some(("config", name)) => {
            let config_id = ids.configs.get(name).cloned().unwrap_or_default();
            container.configs.push(ConfigReference {
                config_id: config_id.clone(),
                config_name: name.to_owned(),
                target: Some(ConfigTarget::Runtime(RuntimeTarget {})),
            });
            Source::Config(config_id)
        }
        _ => {
            let why = "expected config://NAME, file://PATH or registry://NAME";
            return Err(SpecError::flag("credential-spec", text, why));
        }
    };

    let spec = CredentialSpec { source: Some(source) };
    container.privileges.get_or_insert_default().credential_spec = Some(spec);
    Ok(())
}

/// Changes the health check where a flag was given.
///
/// # Errors
/// If a command cannot be read.
pub fn health(check: &mut Option<HealthConfig>, args: &HealthArgs) -> Result<()> {
    if args.no_healthcheck {
        let test = vec!["NONE".to_owned()];
        *check = Some(HealthConfig { test, ..HealthConfig::default() });
        return Ok(());
    }

    let mut changed = check.clone().unwrap_or_default();
    if changed.test.first().is_some_and(|t| t == "NONE") {
        changed.test.clear();
    }
    if let Some(command) = &args.health_cmd {
        changed.test = match command.as_str() {
            "" => Vec::new(),
            _ => vec!["CMD-SHELL".to_owned(), command.clone()],
        };
    }
    if let Some(command) = &args.health_exec {
        let refuse = |why| SpecError::flag("health-exec", command, why);
        changed.test = words::split(command).map_err(refuse)?;
        changed.test.insert(0, "CMD".to_owned());
    }

    let durations = [
        (args.health_interval, &mut changed.interval),
        (args.health_timeout, &mut changed.timeout),
        (args.health_start_period, &mut changed.start_period),
        (args.health_start_interval, &mut changed.start_interval),
    ];
    let command = args.health_cmd.as_ref().or(args.health_exec.as_ref());
    let mut has_flags = command.is_some() || args.health_retries.is_some();
    for (value, field) in durations {
        if let Some(value) = value {
            *field = Some(wire_duration(value));
            has_flags = true;
        }
    }
    changed.retries = args.health_retries.unwrap_or(changed.retries);

    if has_flags {
        *check = Some(changed);
    }
    Ok(())
}

/// Applies the flags that may be repeated.
pub(super) fn lists(container: &mut ContainerSpec, edits: &Edits, ids: &Ids) -> Result<()> {
    identity(container, edits)?;
    edit_files(container, edits, ids)?;
    edit_name_resolution(container, edits)?;
    limits(container, edits)
}

fn identity(container: &mut ContainerSpec, edits: &Edits) -> Result<()> {
    let on = |list| Edit { list, edits };
    on(List::ContainerLabel).map(&mut container.labels)?;
    on(List::Sysctl).map(&mut container.sysctls)?;
    on(List::Group).texts(&mut container.groups, not_empty)?;
    on(List::Env).items(
        &mut container.env,
        |variable, name| env::name(variable) == name,
        |variable| env::name(variable).to_owned(),
        |text| {
            let lookup = |name: &str| std::env::var(name).ok();
            env::variable(text, lookup).map(|v| vec![v])
        },
    )
}

fn edit_files(container: &mut ContainerSpec, edits: &Edits, ids: &Ids) -> Result<()> {
    let edit = |list| Edit { list, edits };
    edit(List::Mount).items(
        &mut container.mounts,
        |m, target| m.target == target,
        |item| item.target.clone(),
        |text| mount::mount(text).map(|m| vec![m]),
    )?;

    let secret = |FileReference { source, file }: FileReference| SecretReference {
        secret_id: ids.secrets.get(&source).cloned().unwrap_or_default(),
        secret_name: source,
        target: Some(SecretTarget::File(file)),
    };
    edit(List::Secret).items(
        &mut container.secrets,
        |s, name| s.secret_name == name || s.secret_id == name,
        |item| item.target.clone(),
        |text| Ok(vec![secret(reference::file(text)?)]),
    )?;

    let config = |FileReference { source, file }: FileReference| ConfigReference {
        config_id: ids.configs.get(&source).cloned().unwrap_or_default(),
        config_name: source,
        target: Some(ConfigTarget::File(file)),
    };
    edit(List::Config).items(
        &mut container.configs,
        |c, name| c.config_name == name || c.config_id == name,
        |item| item.target.clone(),
        |text| Ok(vec![config(reference::file(text)?)]),
    )
}

fn edit_name_resolution(container: &mut ContainerSpec, edits: &Edits) -> Result<()> {
    let edit = |list| Edit { list, edits };
    let check_address = |text: &str| match text.parse::<std::net::IpAddr>() {
        Ok(_) => Ok(()),
        Err(_) => Err("expected an IP address".to_owned()),
    };

    let mut dns = container.dns_config.take().unwrap_or_default();
    edit(List::Dns).texts(&mut dns.nameservers, check_address)?;
    edit(List::DnsOption).texts(&mut dns.options, not_empty)?;
    edit(List::DnsSearch).texts(&mut dns.search, not_empty)?;
    container.dns_config = (dns != DnsConfig::default()).then_some(dns);

    edit(List::Host).items(
        &mut container.hosts,
        |line, name| {
            resource::host(name).is_ok_and(|wanted| wanted == *line)
                || line.split_whitespace().nth(1) == Some(name)
        },
        Clone::clone,
        |text| resource::host(text).map(|h| vec![h]),
    )
}

fn limits(container: &mut ContainerSpec, edits: &Edits) -> Result<()> {
    let on = |list| Edit { list, edits };
    on(List::Ulimit).items(
        &mut container.ulimits,
        |u, name| u.name == name,
        |u| u.name.clone(),
        |text| resource::ulimit(text).map(|u| vec![u]),
    )?;
    let add = edits.added(List::CapAdd);
    let drop = edits.added(List::CapDrop);
    capability::apply(add, drop, container);
    Ok(())
}
