//! The container-level keys of a service.

use docker_cli::flags::lists::List;
use docker_cli::parse::{env, resource, scalar};

use super::Pull;
use super::service::Builder;
use crate::error::Result;
use crate::field::{Field, quoted};
use crate::load::environment::EnvFile;

/// Converts a container key that has a single value, such as `user` or `tty`.
pub(super) fn setting(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let flag = &value.key().replace('_', "-");
    match value.key() {
        "hostname" => {
            let name = b.value::<String>(flag, value)?;
            b.args.container.hostname = name.map(|name| b.context.literal(&name));
        }
        "user" => b.args.container.user = b.value(flag, value)?,
        "working_dir" => b.args.container.workdir = b.value("workdir", value)?,
        "stop_signal" => b.args.container.stop_signal = b.value(flag, value)?,
        "oom_score_adj" => b.args.container.oom_score_adj = b.value(flag, value)?,
        "init" => b.args.container.init = b.boolean(flag, value)?,
        "read_only" => b.args.container.read_only = b.boolean(flag, value)?,
        "stdin_open" => b.args.container.stdin_open = b.boolean(flag, value)?,
        "tty" => b.args.container.tty = b.boolean(flag, value)?,
        "isolation" => {
            b.args.container.isolation =
                b.one_of(flag, value, &["default", "process", "hyperv"])?;
        }
        "mem_swappiness" => {
            b.args.resources.memory_swappiness = b.value("memory-swappiness", value)?
        }
        _ => return value.fail("unknown key"),
    }
    Ok(())
}

pub(super) fn pull_policy(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    match value.text()?.as_str() {
        "missing" | "if_not_present" => b.pull = Some(Pull::Changed),
        "always" | "refresh" | "daily" | "weekly" => b.pull = Some(Pull::Always),
        policy if policy.starts_with("every_") => b.pull = Some(Pull::Always),
        "never" => {
            b.pull = Some(Pull::Never);
            b.args.run.pull = b.value("pull", value)?;
        }
        "build" if b.field.get("build")?.is_none() => return value.fail("`build` is missing"),
        "build" => {}
        _ => return value.fail("expected always, missing or never"),
    }
    Ok(())
}

pub(super) fn entrypoint(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let words = match (value.is_empty(), b.context.is_compose()) {
        (false, _) => value.words()?,
        // For the engine, `[""]` clears the entrypoint and `[]` keeps that of the image.
        (true, true) => vec![String::new()],
        (true, false) => {
            let what = "an empty value keeps the entrypoint of the image, although `compose up` \
                        would clear it; write [\"\"] to clear it";
            b.context.warn(value, what);
            return Ok(());
        }
    };
    b.flag("entrypoint", quoted(&words));
    b.args.container.entrypoint = Some(quoted(&words));
    Ok(())
}

pub(super) fn environment(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = b.context;
    let variables = context.project.variables_at(&value.path);
    for pair in value.pairs()? {
        let variable = env::variable(&pair, |name| variables.get(name).cloned());
        let variable =
            variable.or_else(|why| value.fail(format!("\"{}\": {why}", env::name(&pair))))?;
        b.flag("env", &pair);
        b.container.env.push(context.literal(&variable));
    }
    Ok(())
}

/// Reads `env_file` in the stack dialect. In the Compose dialect, the loader has already merged
/// these files into `environment`.
pub(super) fn env_files(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let project = b.context.project;
    let mut variables = Vec::new();
    for file in EnvFile::list(project, value.items())? {
        b.flag("env-file", file.path.display());
        variables.extend(file.raw(b.context.host, project.variables_at(&value.path))?);
    }
    b.container.env.splice(0..0, variables);
    Ok(())
}

pub(super) fn hosts(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for host in value.pairs()? {
        resource::host(&host).or_else(|why| value.fail(format!("\"{host}\": {why}")))?;
        b.add(List::Host, [host.replacen('=', ":", 1)]);
    }
    Ok(())
}

pub(super) fn ulimits(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for (name, limit) in value.map()? {
        let part = |key| limit.get(key)?.map_or(Ok("-1".to_owned()), |part| part.text());
        let text = if limit.value.is_object() {
            format!("{name}={}:{}", part("soft")?, part("hard")?)
        } else {
            format!("{name}={}", limit.text()?)
        };
        resource::ulimit(&text).or_else(|why| limit.fail(why))?;
        b.add(List::Ulimit, [text]);
    }
    Ok(())
}

pub(super) fn logging(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    // Options without a driver apply to the engine's default driver.
    let driver = value.text_of("driver")?;
    b.flag("log-driver", &driver);
    b.args.container.log_driver = Some(driver);
    for (key, value) in value.map()? {
        match key {
            "options" => {
                for option in value.pairs()? {
                    b.flag("log-opt", &option);
                    b.args.container.log_opts.push(option);
                }
            }
            _ if key == "driver" || key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(())
}

/// Converts `memswap_limit`, which is the sum of memory and swap, to the spec's limit on swap
/// alone.
pub(super) fn swap(b: &mut Builder<'_>) -> Result<()> {
    let value = b.field.get("memswap_limit")?;
    let Some(value) = value.filter(|value| b.context.is_compose() && !value.is_empty()) else {
        return Ok(());
    };
    b.args.resources.memory_swap = match value.text()?.as_str() {
        "0" => None,
        "-1" => Some(-1),
        text => {
            let total = scalar::size(text).or_else(|why| value.fail(why))?;
            match b.args.resources.limit_memory.filter(|memory| *memory <= total) {
                Some(memory) => Some(total - memory),
                None => return value.fail("it needs a memory limit that is not larger"),
            }
        }
    };
    Ok(())
}
