//! Seeded histories of deploys. The routing table is compared with a model after each step.

use std::collections::BTreeMap;

use types::Entropy;

use super::*;

const SEEDS: u64 = 60;
const STEPS: usize = 30;

const HOSTS: [&str; 2] = ["a.test", "b.test"];
const PATHS: [&str; 3] = ["", "/admin", "/admin/keys"];
const PROTECTIONS: [&str; 2] = ["forward-auth=http://auth/", "allow=10.0.0.1"];

fn pick<T: Copy>(random: &mut SeededEntropy, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

fn exists(world: &World, name: &str) -> bool {
    world.state.services().by_name(name).next().is_some()
}

#[test]
fn no_history_lets_another_service_answer_for_a_login() {
    for seed in 0..SEEDS {
        let random = &mut SeededEntropy::new(seed);
        let mut world = World::with_guesses([
            member("sso_server", "proxy", &[]),
            member("edge_labels", "proxy", &[SSO]),
            site_using("wiki", pick(random, &["proxy", "private"]), "sso"),
            site_asking("docs", "proxy", "server"),
        ]);

        for step in 0..STEPS {
            let namesake = pick(
                random,
                &["sso_server", "wiki_server", "docs_server", "edge_server", "server"],
            );
            let bystander = pick(random, &["wiki_web", "docs_web", "edge_labels"]);
            let can_roll_back = world.service(bystander).previous_spec.is_some();
            match random.below(6) {
                0 => {
                    _ = world.update(&ADMIN, bystander, |spec| spec.task.force_update += 1).unwrap()
                }
                1 if can_roll_back => _ = world.roll_back(&ADMIN, bystander).unwrap(),
                2 => world.fail_update(bystander),
                _ => create_or_remove(&mut world, namesake, pick(random, &["proxy", "private"])),
            }

            let expected = if exists(&world, "sso_server") { "sso_server" } else { "nobody" };
            for stack in ["wiki", "docs"] {
                assert_eq!(world.asked_by(stack), expected, "seed {seed}, step {step}, {stack}");
            }
        }
    }
}

fn create_or_remove(world: &mut World, name: &str, network: &str) {
    if exists(world, name) {
        world.remove_service(name);
    } else if name.contains('_') {
        world.launch(member(name, network, &[]));
    } else {
        world.launch(plain(name));
    }
}

/// Returns routes for the root of one host, and for some of its paths.
fn random_routes(random: &mut SeededEntropy) -> Vec<String> {
    let host = pick(random, &HOSTS);
    let mut routes = Vec::new();
    for path in PATHS {
        if path.is_empty() || random.below(2) == 0 {
            let mut fields = vec![format!("{host}{path}:80")];
            for protection in PROTECTIONS {
                if random.below(3) == 0 {
                    fields.push(protection.into());
                }
            }
            routes.push(fields.join(","));
        }
    }
    routes
}

/// The running tasks, each with the last spec under which it was up to date.
type Model = BTreeMap<TaskId, Arc<ServiceSpec>>;

fn take_random_step(world: &mut World, model: &mut Model, random: &mut SeededEntropy) {
    let service = world.service("web");
    let mut spec = ServiceSpec::clone(&service.spec);
    match random.below(10) {
        0 | 1 => set_routes(&mut spec, &random_routes(random)),
        2 | 3 => {
            spec.task.force_update = random.below(5);
            set_routes(&mut spec, &random_routes(random));
        }
        4 => scale(&mut spec, 1 + random.below(3)),
        5 => world.fail_update("web"),
        6 => world
            .set_update_state("web", pick(random, &[UpdateState::Paused, UpdateState::Completed])),
        7 if service.previous_spec.is_some() => _ = world.roll_back(&ADMIN, "web").unwrap(),
        8 if !model.is_empty() => world.end_task(model.pop_first().unwrap().0),
        _ => _ = model.insert(world.run_current_spec("web"), service.spec.clone()),
    }
    if spec != *service.spec {
        world.update(&ADMIN, "web", |current| *current = spec).unwrap();
    }

    let current = &world.service("web").spec;
    for last in model.values_mut().filter(|last| last.task == current.task) {
        *last = current.clone();
    }
}

/// Checks one request, and returns how many protections it has passed for outdated tasks.
fn check_request(world: &World, model: &Model, host: &str, path: &str, step: &str) -> usize {
    let outcome = world.visit(host, &format!("{path}/page"));
    let current = &world.service("web").spec;
    let context = format!("{step}, {host}{path}: {outcome:?}");
    assert_eq!(outcome.passes("forward-auth"), outcome.login.is_some(), "{context}");

    let mut kept = 0;
    for (task, spec) in model {
        let matching = spec.options.routes.values().filter(|route| path.starts_with(&route.path));
        let route = matching.max_by_key(|route| route.path.len()).unwrap();
        if !outcome.tasks.contains(task) {
            assert!(spec != current || route.host != host, "a current task is left out: {context}");
            continue;
        }

        for (protection, _) in route.protections() {
            assert!(outcome.passes(protection), "{task} has lost {route}: {context}");
            kept += usize::from(spec != current);
        }
    }
    kept
}

#[test]
fn no_history_serves_a_task_without_its_protection() {
    let mut kept = 0;
    for seed in 0..SEEDS {
        let random = &mut SeededEntropy::new(seed);
        let mut world = World::running([plain("auth")]);
        let mut web = plain("web");
        set_routes(&mut web, &random_routes(random));
        let mut model = Model::from([(world.launch(web.clone()), Arc::new(web))]);

        for step in 0..STEPS {
            take_random_step(&mut world, &mut model, random);
            let step = format!("seed {seed}, step {step}");
            for host in HOSTS {
                for path in PATHS {
                    kept += check_request(&world, &model, host, path, &step);
                }
            }
        }
    }
    assert!(kept > 500, "outdated tasks were reached through only {kept} protections");
}
