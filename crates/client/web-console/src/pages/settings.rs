//! The settings of a service. The manager has already hidden what the visitor may not read.

use docker_cli::spec::options;
use manager_client::out::human;
use wire::api::{self, mount::Type as MountType, service_spec::Mode, task_spec::Runtime};

use crate::view::{Cell, Part, Setting, Table};

type Lines = Vec<String>;

const VARIABLES: &str = "Variables";

/// Returns the settings that have a value.
pub(crate) fn of(spec: &api::ServiceSpec) -> Vec<Setting> {
    let given = all(spec).into_iter().filter(|(_, lines)| !lines.is_empty());
    let setting = |(name, lines)| Setting { name, lines, is_sensitive: name == VARIABLES };
    given.map(setting).collect()
}

/// Lists the lines that a rollback from `now` to `previous` removes and adds.
pub(crate) fn differences(now: &api::ServiceSpec, previous: &api::ServiceSpec) -> Part {
    let only_in = |lines: &Lines, others: &Lines| {
        let own = lines.iter().filter(|line| !others.contains(line));
        own.cloned().collect::<Lines>().join("\n")
    };
    let pairs = all(now).into_iter().zip(all(previous));
    let rows = pairs.filter(|(a, b)| a != b).map(|((name, a), (_, b))| {
        vec![
            Cell::styled("strong", name),
            Cell::styled("value removed wide", only_in(&a, &b)),
            Cell::styled("value added wide", only_in(&b, &a)),
        ]
    });
    let head = ("What changes", "Setting,Now,After the rollback");
    let empty = "The settings on the service's page stay the same. This shows all of them:";
    Part::Table(Table::new(head, rows, (empty, "swarmctl service inspect SERVICE")))
}

fn text(text: &str) -> Lines {
    Vec::from_iter((!text.is_empty()).then(|| text.to_owned()))
}

/// Joins the words of a command, and quotes those that would otherwise not read as one.
fn command(words: &[String]) -> Lines {
    let word = |word: &String| {
        if word.is_empty() || word.contains(char::is_whitespace) {
            format!("'{word}'")
        } else {
            word.clone()
        }
    };
    text(&words.iter().map(word).collect::<Lines>().join(" "))
}

fn word(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

fn mount(mount: &api::Mount) -> String {
    let source = match (mount.r#type(), mount.source.as_str()) {
        (MountType::Tmpfs, _) => "tmpfs",
        (_, "") => "anonymous volume",
        (_, source) => source,
    };
    let access = if mount.readonly { ", read-only" } else { "" };
    format!("{source} at {}{access}", mount.target)
}

fn resources(given: Option<&api::Resources>) -> Lines {
    let (cpus, memory) = given.map_or((0, 0), |one| (one.nano_cpus, one.memory_bytes));
    let cpus = (cpus > 0).then(|| format!("{} CPUs", human::cpus(cpus)));
    let memory = (memory > 0).then(|| format!("{} of memory", human::bytes(memory.unsigned_abs())));
    cpus.into_iter().chain(memory).collect()
}

fn update(config: &api::UpdateConfig) -> String {
    let at_once = match config.parallelism {
        0 => "all at once".to_owned(),
        count => format!("{count} at a time"),
    };
    let order = word(config.order().as_str_name());
    let action = word(config.failure_action().as_str_name());
    format!("{at_once}, {order}, {action} on failure")
}

fn restart(policy: &api::RestartPolicy) -> String {
    let condition = word(policy.condition().as_str_name());
    match policy.max_attempts {
        0 => condition,
        count => format!("{condition}, at most {count} times"),
    }
}

/// Returns every setting, always in the same order.
fn all(spec: &api::ServiceSpec) -> Vec<(&'static str, Lines)> {
    let task = spec.task.clone().unwrap_or_default();
    let container = match task.runtime {
        Some(Runtime::Container(container)) => container,
        _ => api::ContainerSpec::default(),
    };
    let (options, labels) = options::read(spec);
    let replicas = match &spec.mode {
        Some(Mode::Replicated(mode)) => vec![mode.replicas.to_string()],
        _ => Lines::new(),
    };

    let requirements = task.resources.unwrap_or_default();
    let check = container.healthcheck;
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let secrets = container.secrets.into_iter().map(|reference| reference.secret_name);
    let configs = container.configs.into_iter().map(|reference| reference.config_name);
    let dependencies = options.depends_on.iter().map(|dependency| dependency.service.clone());
    let schedule = options.schedule.iter().map(|schedule| schedule.cron.clone());

    // A deploy adds labels for its own use.
    let is_internal =
        |key: &str| key.starts_with("com.docker.stack.") || key.starts_with("swarmctl.");
    let labels = labels
        .iter()
        .filter(|(key, _)| !is_internal(key))
        .map(|(key, value)| format!("{key}={value}"));

    vec![
        ("Image", text(&container.image)),
        ("Replicas", replicas),
        ("Schedule", schedule.collect()),
        ("Entrypoint", command(&container.command)),
        ("Command", command(&container.args)),
        ("User", text(&container.user)),
        ("Working directory", text(&container.dir)),
        (VARIABLES, container.env),
        ("Mounts", container.mounts.iter().map(mount).collect()),
        ("Secrets", secrets.collect()),
        ("Configs", configs.collect()),
        ("Ports", ports.map(docker_cli::parse::port::shown).collect()),
        ("Routes", options.routes.values().map(ToString::to_string).collect()),
        ("Limits", resources(requirements.limits.as_ref())),
        ("Reservations", resources(requirements.reservations.as_ref())),
        ("Health check", command(&check.unwrap_or_default().test)),
        ("Depends on", dependencies.collect()),
        ("Constraints", task.placement.unwrap_or_default().constraints),
        ("Updates", spec.update.iter().map(update).collect()),
        ("Restarts", task.restart.iter().map(restart).collect()),
        ("Labels", labels.collect()),
    ]
}
