//! The script commands. Each returns the output that a script records.

use std::time::Duration;

use cluster_state::{Action, Draft, Key};
use control::ControlError;
use control::service::{self, ServiceUpdate};
use scheduler::rebalance as planner;
use test_cluster::{Behaviour, overlay_engine, ready_node, status_report};
use types::entropy::SeededEntropy;
use types::node::{NodeDescription, Platform};
use types::options::Rebalancing;
use types::{
    Availability, Cluster, EngineLabel, Node, NodeId, NodeSpec, NodeState, Resources, ServiceSpec,
    TaskState,
};

use crate::parse::{duration, number, pair, split};
use crate::spec_builder::SpecBuilder;
use crate::{World, show};

/// The default move limit of `rebalance`.
const MOVES_DEFAULT: u32 = 1_000;

type Outcome = Result<String, String>;

/// Runs one command line.
///
/// # Errors
/// Returns the reason if the command is invalid or rejected.
pub fn run(world: &mut World, line: &str) -> Outcome {
    let words = split(line)?;
    let (verb, rest) = words.split_first().ok_or("no command")?;
    match verb.as_str() {
        "nodes" => nodes(world, rest),
        "node" => node(world, rest),
        "cluster" => cluster(world, rest),
        "image" => image(world, rest),
        "service" => on_service(world, rest),
        "volume" => crate::volumes::run(world, rest),
        "must-exist" => crate::volumes::must_exist(world, one(rest)?),
        "kill" => kill(world, one(rest)?),
        "fail-check" => report_health(world, one(rest)?, types::message::UNHEALTHY),
        "pass-check" => report_health(world, one(rest)?, ""),
        "wait" => wait(world, duration(one(rest)?)?),
        "leader-change" => {
            world.leader.restart(world.now);
            settled(world)
        }
        "at-rest" => at_rest(world),
        "rebalance" => rebalance(world, rest),
        "plan-rebalance" => plan_rebalance(world, rest),
        "tasks" => show::tasks(world, rest.first().map(String::as_str)),
        "history" => show::history(world, one(rest)?),
        "spread" => show::spread(world, one(rest)?),
        "update" => show::update(world, one(rest)?),
        "progress" => show::progress(world, one(rest)?),
        "least-running" => show::least_running(world, one(rest)?),
        "explain" => show::explain(world, one(rest)?),
        "next-run" => show::next_run(world, one(rest)?),
        "clock" => Ok(world.now.to_string()),
        other => Err(format!("{other} is no command")),
    }
}

fn one(words: &[String]) -> Result<&str, String> {
    match words {
        [word] => Ok(word),
        _ => Err("takes one word".to_owned()),
    }
}

fn settled(world: &mut World) -> Outcome {
    world.settle()?;
    Ok(String::new())
}

fn wait(world: &mut World, time: Duration) -> Outcome {
    world.run(time)?;
    Ok(String::new())
}

/// Reports whether both this leader and a new one would be idle.
fn at_rest(world: &mut World) -> Outcome {
    world.settle()?;
    Ok(if world.leader.successor_has_work(world.now) {
        "no: a new leader would change something"
    } else {
        "yes"
    }
    .to_owned())
}

// === nodes ===

fn nodes(world: &mut World, words: &[String]) -> Outcome {
    let (count, attributes) = words.split_first().ok_or("takes a number")?;
    for n in 1..=number::<u64>(count)? {
        add_node(world, &format!("node-{n}"), attributes)?;
    }
    settled(world)
}

fn add_node(world: &mut World, name: &str, attributes: &[String]) -> Result<(), String> {
    let mut resources =
        Resources { nano_cpus: 4_000_000_000, memory_bytes: 8 << 30, generic: Vec::new() };
    let mut spec = NodeSpec::default();
    for word in attributes {
        match pair(word) {
            ("cpu", n) => resources.nano_cpus = number::<i64>(n)? * 1_000_000_000,
            ("memory", n) => resources.memory_bytes = number::<i64>(n)? << 20,
            (key, value) => {
                spec.annotations.labels.insert(key.to_owned(), value.to_owned());
            }
        }
    }
    let mut description = NodeDescription {
        hostname: name.to_owned(),
        platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
        resources,
        engine: overlay_engine(),
        ..NodeDescription::default()
    };
    let engine = run_options::EngineFacts::default();
    run_options::Offer::default().describe(engine, &mut description);
    let node = Node { spec, ..ready_node(NodeId::random(&mut world.entropy), description) };
    Ok(world.act(Action::Create(node.into()))?)
}

fn node(world: &mut World, words: &[String]) -> Outcome {
    let [verb, name, attributes @ ..] = words else {
        return Err("takes a verb and a name".to_owned());
    };
    if verb == "add" {
        add_node(world, name, attributes)?;
        return settled(world);
    }
    let mut node = Node::clone(show::node(world, name)?);
    match verb.as_str() {
        "down" => node.status.state = NodeState::Down,
        "up" => node.status.state = NodeState::Ready,
        "drain" => node.spec.availability = Availability::Drain,
        "pause" => node.spec.availability = Availability::Pause,
        "activate" => node.spec.availability = Availability::Active,
        "stuck" | "strained" | "sound" => set_impairment(&mut node, verb),
        "label" => {
            let labels = attributes.iter().map(|w| pair(w));
            let labels = labels.map(|(k, v)| (k.to_owned(), v.to_owned()));
            node.spec.annotations.labels.extend(labels);
        }
        other => return Err(format!("node {other} is no command")),
    }
    world.update(node)?;
    settled(world)
}

/// Makes a node report a stuck engine, a strained machine, or neither.
fn set_impairment(node: &mut Node, condition: &str) {
    let description = std::sync::Arc::make_mut(node.description.get_or_insert_default());
    let labels = &mut description.engine.labels;

    for (label, name) in
        [(EngineLabel::ImpairedEngine, "stuck"), (EngineLabel::ImpairedMachine, "strained")]
    {
        if name == condition {
            label.set(labels, format!("it is {name}"));
        } else {
            labels.remove(label.key());
        }
    }
}

// === settings ===

fn cluster(world: &mut World, words: &[String]) -> Outcome {
    let known = world.state.cluster().ok_or("there are no settings")?;
    let mut cluster = Cluster::clone(known);
    for word in words {
        match pair(word) {
            ("strategy", name) => cluster.spec.options.strategy = name.parse()?,
            ("preemption", switch) => cluster.spec.options.preemption = switch == "on",
            ("history", n) => cluster.spec.task_history_retention_limit = number(n)?,
            (other, _) => return Err(format!("{other} is no setting")),
        }
    }
    validate::cluster(&cluster.spec).map_err(|e| e.to_string())?;
    world.update(cluster)?;
    settled(world)
}

fn image(world: &mut World, words: &[String]) -> Outcome {
    let (name, words) = words.split_first().ok_or("takes a name")?;
    let (mut behaviour, mut timing) = (Behaviour::Runs, world.agents.timing);
    for word in words {
        match pair(word) {
            ("pull", time) => timing.pull = duration(time)?,
            ("start", time) => timing.start = duration(time)?,
            ("stop", time) => timing.stop = duration(time)?,
            ("missing", _) => behaviour = Behaviour::Missing,
            ("fails", time) => (behaviour, timing.run) = (Behaviour::Crashes, duration(time)?),
            ("completes", time) => {
                (behaviour, timing.run) = (Behaviour::Completes, duration(time)?)
            }
            (other, _) => return Err(format!("{other} is nothing an image does")),
        }
    }
    world.agents.set_behaviour(name, behaviour);
    world.agents.set_timing(name, timing);
    Ok(String::new())
}

// === services ===

fn on_service(world: &mut World, words: &[String]) -> Outcome {
    let [verb, name, words @ ..] = words else {
        return Err("takes a verb and a name".to_owned());
    };
    match verb.as_str() {
        "create" => {
            let mut builder = SpecBuilder::new(name);
            builder.apply(words)?;
            create(world, builder.spec)?;
        }
        "update" => {
            let spec = edited_spec(world, name, words)?;
            let to = ServiceUpdate::to(world.service(name)?, spec);
            update(world, to)?;
        }
        "rollback" => {
            let back = ServiceUpdate::roll_back(world.service(name)?);
            update(world, back)?;
        }
        "remove" => {
            let id = world.service(name)?.id;
            world.act(Action::Remove(Key::Service(id)))?;
        }
        "plan" => return plan(world, name, words),
        other => return Err(format!("service {other} is no command")),
    }
    settled(world)
}

fn edited_spec(world: &World, name: &str, words: &[String]) -> Result<ServiceSpec, String> {
    let spec = ServiceSpec::clone(&world.service(name)?.spec);
    let mut builder = SpecBuilder { spec };
    builder.apply(words)?;
    Ok(builder.spec)
}

/// Applies a change through the control API.
pub(crate) fn edit<T>(
    world: &mut World,
    change: impl FnOnce(&mut Draft, &mut SeededEntropy) -> Result<T, ControlError>,
) -> Result<(), String> {
    world.write(change).map(drop).map_err(|e| e.to_string())
}

fn create(world: &mut World, spec: ServiceSpec) -> Result<(), String> {
    let now = world.now;
    edit(world, |draft, entropy| service::create(draft, spec, now, entropy))
}

fn update(world: &mut World, update: ServiceUpdate) -> Result<(), String> {
    let now = world.now;
    edit(world, |draft, _| service::update(draft, update, now))
}

/// Prints a dry run of a change. An unknown name is a new service.
fn plan(world: &World, name: &str, words: &[String]) -> Outcome {
    let mut draft = Draft::new(&world.state, world.now);
    let drafted = if let Ok(known) = world.service(name) {
        let to = ServiceUpdate::to(known, edited_spec(world, name, words)?);
        service::update(&mut draft, to, world.now)
    } else {
        let mut builder = SpecBuilder::new(name);
        builder.apply(words)?;
        let mut entropy = world.entropy.clone();
        service::create(&mut draft, builder.spec, world.now, &mut entropy)
    };
    let planned = drafted.map_err(|e| e.to_string())?;
    show::prediction(world, &planned)
}

fn kill(world: &mut World, name: &str) -> Outcome {
    let task = show::task(world, name)?;
    let error = Some("task: killed by the script");
    world.act(status_report(task, TaskState::Failed, error, world.now))?;
    settled(world)
}

fn report_health(world: &mut World, name: &str, error: &str) -> Outcome {
    let task = show::running_task(world, name)?;
    world.act(status_report(task, TaskState::Running, Some(error), world.now))?;
    settled(world)
}

// === rebalance ===

fn rebalance(world: &mut World, words: &[String]) -> Outcome {
    let mut request = Rebalancing { service: None, moves_left: MOVES_DEFAULT, asked_at: world.now };
    for word in words {
        match pair(word) {
            ("moves", n) => request.moves_left = number(n)?,
            ("service", name) => request.service = Some(world.service(name)?.id),
            (other, _) => return Err(format!("{other} is not known")),
        }
    }
    let known = world.state.cluster().ok_or("there are no settings")?;
    let mut cluster = Cluster::clone(known);
    cluster.spec.options.rebalancing = Some(request);
    world.update(cluster)?;
    settled(world)
}

fn plan_rebalance(world: &World, words: &[String]) -> Outcome {
    let mut scope = planner::Scope { services: None, overall: true, moves_max: usize::MAX };
    for word in words {
        match pair(word) {
            ("moves", n) => scope.moves_max = number(n)?,
            ("service", name) => scope.services = Some([world.service(name)?.id].into()),
            (other, _) => return Err(format!("{other} is not known")),
        }
    }
    Ok(show::moves(world, &planner::plan(&world.state, &scope, world.now)))
}
