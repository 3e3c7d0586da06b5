//! What a compose file says of the containers of a service alone.

use std::path::PathBuf;

use crate::field::{Field, Result, quoted};
use crate::mounts::in_memory;
use crate::service::{Context, Flags};

/// What compose files may have and would be missed.
const UNSUPPORTED: [&str; 7] = [
    "extends",
    "gpus",
    "post_start",
    "profiles",
    "runtime",
    "scale",
    "volumes_from",
];

/// Keys whose mappings may also be written as lists.
pub(crate) const PAIRS: [&str; 3] = ["environment", "extra_hosts", "sysctls"];

/// Adds the flags for one key.
pub(crate) fn container(
    context: &Context<'_>,
    key: &str,
    value: &Field<'_>,
    flags: &mut Flags,
    ignored: &mut Vec<String>,
) -> Result<()> {
    match key {
        "entrypoint" => flags.add("entrypoint", quoted(&value.words()?)),
        "environment" => flags.each("env", value.pairs()?),
        "labels" => flags.each("container-label", value.pairs()?),
        "sysctls" => flags.each("sysctl", value.pairs()?),
        "cap_add" => flags.each("cap-add", value.texts()?),
        "cap_drop" => flags.each("cap-drop", value.texts()?),
        "dns" => flags.each("dns", value.texts()?),
        "dns_opt" => flags.each("dns-option", value.texts()?),
        "dns_search" => flags.each("dns-search", value.texts()?),
        "group_add" => flags.each("group", value.texts()?),
        "extra_hosts" => {
            let hosts = value.pairs()?.into_iter();
            flags.each("host", hosts.map(|host| host.replacen('=', ":", 1)));
        }
        "tmpfs" => {
            for mount in value.items() {
                flags.add("mount", in_memory(&mount, ignored)?);
            }
        }
        "ulimits" => ulimits(value, flags)?,
        "logging" => logging(value, flags)?,
        "init" | "read_only" | "stdin_open" | "tty" => {
            flags.add(&key.replace('_', "-"), value.truth()?)
        }
        "pids_limit" if value.text()? == "-1" => {}
        "pids_limit" => flags.add("limit-pids", value.text()?),
        "hostname" | "isolation" | "stop_grace_period" | "stop_signal" | "user"
        | "oom_score_adj" => flags.add(&key.replace('_', "-"), value.text()?),
        "working_dir" => flags.add("workdir", value.text()?),
        "credential_spec" => credentials(context, value, flags)?,
        _ if UNSUPPORTED.contains(&key) => return value.fail("the cluster does not support this"),
        _ => return value.fail("unknown key"),
    }
    Ok(())
}

/// Adds the files with variables, and returns those that need not exist.
pub(crate) fn env_files(
    context: &Context<'_>,
    value: &Field<'_>,
    flags: &mut Flags,
) -> Result<Vec<PathBuf>> {
    let mut optional = Vec::new();
    for file in value.items() {
        let (path, required) = match file.value.is_object() {
            true => (file.get("path")?, file.get("required")?),
            false => (Some(file.clone()), None),
        };
        let Some(path) = path else {
            return file.fail("a path is required");
        };
        let path = context.path(&path, &path.text()?)?;
        flags.add("env-file", path.display());
        if !required.map_or(Ok(true), |required| required.truth())? {
            optional.push(path);
        }
    }
    Ok(optional)
}

fn ulimits(value: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for (name, limit) in value.map()? {
        let part = |key| {
            limit
                .get(key)?
                .map_or(Ok("-1".to_owned()), |part| part.text())
        };
        let limit = match limit.value.is_object() {
            true => format!("{}:{}", part("soft")?, part("hard")?),
            false => limit.text()?,
        };
        flags.add("ulimit", format_args!("{name}={limit}"));
    }
    Ok(())
}

fn logging(value: &Field<'_>, flags: &mut Flags) -> Result<()> {
    // Options alone are for the driver that the engines have unless told otherwise.
    let driver = value.get("driver")?;
    let driver = driver.map_or(Ok(String::new()), |driver| driver.text())?;
    flags.add("log-driver", driver);
    for (key, value) in value.map()? {
        match key {
            "driver" => {}
            "options" => flags.each("log-opt", value.pairs()?),
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

fn credentials(context: &Context<'_>, value: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for (kind, value) in value.map()? {
        let source = match kind {
            "config" => match context.declared("configs", &value.text()?)? {
                Some(declared) => context.full_name(&value.text()?, &declared)?,
                None => return value.fail("it is not declared under configs"),
            },
            "file" | "registry" => value.text()?,
            _ => return value.fail("unknown key"),
        };
        flags.add("credential-spec", format_args!("{kind}://{source}"));
    }
    Ok(())
}
