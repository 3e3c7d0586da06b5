//! The `survival` mix: projects that compete for the room of a small cluster, whose machines are
//! then lost one after the other. There are no other faults, because the verdict promises nothing
//! about them.

use crate::script::params::{MS, Params, SEC};
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};
use crate::survival::RECOVERY_TIME;

/// By then, all nodes have reported their disks.
const DEPLOY_AT: u64 = 15 * SEC;

/// The time in which new volumes, and those of a machine that has returned, get two copies.
const SETTLING_TIME: u64 = 40 * SEC;

const LOGIN_SERVICE: &str = "sso_auth";

/// Replaces the parameters with those of a healthy cluster, and returns all steps.
pub(crate) fn steps(rng: &mut Rng, params: &mut Params) -> Vec<Step> {
    *params = Params {
        managers: 3,
        agents: rng.one_of(&[0, 0, 1, 2]),
        combined: 1,
        delay_max: params.delay_max.min(30 * MS),
        agent_delay_max: params.agent_delay_max.min(50 * MS),
        disk_max: params.disk_max.min(30 * MS),
        read_max: 2 * SEC,
        loss: 0,
        crash_per_effect: 0,
        trouble: 0,
        lost_agents: 0,
        lost_managers: 0,
        ..params.clone()
    };

    let mut steps = Vec::new();
    let mut at = DEPLOY_AT;
    for text in services(rng) {
        at += rng.between(100 * MS, 2 * SEC);
        steps.push(Step { at, act: Act::Service, who: 0, ms: 0, how: 0, text });
    }

    let machines = params.managers + params.agents;
    let first = rng.under(machines);
    let absence = RECOVERY_TIME + SEC;
    for turn in 0..machines {
        at += SETTLING_TIME;
        let who = (first + turn) % machines;
        let ms = absence / MS;
        steps.push(Step { at, act: Act::LoseMachine, who, ms, how: 0, text: String::new() });
        at += absence;
    }

    params.chaos = at;
    steps
}

/// Returns the lines of a login service, of up to two projects, and of their neighbors.
fn services(rng: &mut Rng) -> Vec<String> {
    let mut lines = Vec::new();
    let has_login = rng.chance(5_000);
    if has_login {
        let data = rng.one_of(&["", "one-copy=sso_users", "replicated-volume=sso_users"]);
        lines.push(format!("{LOGIN_SERVICE} stack=sso replicas=1 {data} {}", needs(rng)));
    }

    for stack in ["shop", "blog"].into_iter().take(rng.one_of(&[1, 1, 2])) {
        lines.extend(project(rng, stack, has_login));
    }

    for number in 0..rng.between(0, 3) {
        let mode = rng.one_of(&["replicas=1", "replicas=1", "replicas=3", "global=1"]);
        let position = rng.one_of(&[0, lines.len()]);
        lines.insert(position, format!("other_{number} stack=other {mode} {}", needs(rng)));
    }

    let with_image = |line: String| {
        let words: Vec<_> = line.split_whitespace().chain(["image=stable"]).collect();
        words.join(" ")
    };
    lines.into_iter().map(with_image).collect()
}

/// Returns a database and a web server, and maybe a cache, a migration and a worker.
fn project(rng: &mut Rng, stack: &str, has_login: bool) -> Vec<String> {
    let kind = if rng.chance(8_500) { "replicated-volume" } else { "one-copy" };
    let data = format!("{kind}={stack}_data");
    let mut lines = vec![format!("db replicas=1 {data} {}", needs(rng))];
    let mut web = format!("web replicas={} after={stack}_db {}", rng.between(1, 2), needs(rng));

    if rng.chance(4_000) {
        lines.push(format!("cache replicas=1 replicated-volume={stack}_queue {}", needs(rng)));
        web.push_str(&format!(" after={stack}_cache"));
    }
    if rng.chance(4_000) {
        lines.push(format!("migration job=1 after={stack}_db {}", needs(rng)));
        web.push_str(&format!(" after-job={stack}_migration"));
    }
    if has_login && rng.chance(7_000) {
        web.push_str(&format!(" login={LOGIN_SERVICE}"));
    }
    // A route enables the ingress. With a certificate to order, the simulator would crash leaders.
    lines.push(format!("{web} route={stack}.localhost:80,scheme=http"));

    if rng.chance(4_000) {
        let shared = if rng.chance(5_000) { data.as_str() } else { "" };
        lines.push(format!("worker replicas=1 after={stack}_db {shared} {}", needs(rng)));
    }

    lines.into_iter().map(|line| format!("{stack}_{line} stack={stack}")).collect()
}

/// Returns what a service needs of its node. Each has four cores.
fn needs(rng: &mut Rng) -> String {
    let cpus = rng.one_of(&[0, 0, 1, 1, 1, 2, 2, 3]);
    let extra = rng.one_of(&["", "", "", "", "", "zone=one", "hostport=8080", "hostport=8080"]);
    format!("cpus={cpus} {extra}")
}
