//! Generated histories of edits and deploys. `HISTORY_SEEDS=0..200` plays more of them.
//!
//! A history that fails prints its commands, which are a script for `cases/`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::{env, thread};

use types::entropy::{Entropy, SeededEntropy};
use wire::swarm::v1::ReleaseState;

use super::commands::{Words, details};
use super::world::World;
use crate::spec::container;
use crate::{Action, Cluster, Method, Notes, Plan, Result};

const DEPLOYS: usize = 5;
const NAMES: [&str; 4] = ["web", "worker", "db", "cache"];

/// What the file says about a service.
#[derive(Clone, Copy, Default)]
struct Declared {
    version: u64,
    value: u64,
    replicas: u64,
    volume: Option<u64>,
    port: Option<u64>,
    has_secret: bool,
    is_on_back: bool,
}

struct History {
    world: World,
    random: SeededEntropy,
    /// `up` or `deploy`.
    verb: &'static str,
    services: BTreeMap<&'static str, Declared>,
    password: u64,
    script: String,
}

impl History {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    fn run(&mut self, command: &str, input: &str) {
        writeln!(self.script, "$ {command}").unwrap();
        input.lines().for_each(|line| writeln!(self.script, "| {line}").unwrap());
        self.world.command(command, input);
    }

    fn edit_files(&mut self) {
        let name = NAMES[self.below(4) as usize];
        let mut service = self.services.get(name).copied().unwrap_or_default();
        let choice = self.below(3);

        match self.below(9) {
            0 => service.version = choice,
            1 => service.value = choice,
            2 => service.replicas = choice,
            3 => service.volume = (choice > 0).then_some(choice),
            4 => service.port = (choice > 0).then_some(8000 + choice),
            5 => service.has_secret ^= true,
            6 => service.is_on_back ^= true,
            7 => self.password = choice,
            _ if self.services.len() > 1 => {
                self.services.remove(name);
                return;
            }
            _ => {}
        }
        self.services.insert(name, service);
    }

    fn write_files(&mut self) {
        let mut file = "services:\n".to_owned();
        for (name, service) in &self.services {
            let Declared { version, value, replicas, .. } = service;
            let mut keys = vec![
                format!("image: '{name}:{version}'"),
                format!("environment: [VALUE={value}]"),
                format!("deploy: {{replicas: {}}}", replicas + 1),
            ];
            keys.extend(service.volume.map(|number| format!("volumes: ['data{number}:/data']")));
            keys.extend(service.port.map(|port| format!("ports: ['{port}:80']")));
            keys.extend(service.has_secret.then(|| "secrets: [password]".to_owned()));
            keys.extend(service.is_on_back.then(|| "networks: [back]".to_owned()));
            writeln!(file, "  {name}: {{{}}}", keys.join(", ")).unwrap();
        }
        file += "volumes: {data1: {}, data2: {}}\nnetworks: {back: {}}\n";
        file += "secrets: {password: {file: ./password}}\n";

        self.run("write", &file);
        self.run("write password", &self.password.to_string());
    }

    /// Changes the cluster as another user would. Returns the service that it changes.
    fn interfere(&mut self) -> Option<String> {
        let name = format!("shop_{}", NAMES[self.below(4) as usize]);
        self.world.service(&name).unwrap()?;

        let number = self.below(1 << 30);
        self.run(&format!("edit {name} /Labels/edited \"{number}\""), "");
        Some(name)
    }

    fn plan(&self, command: &str) -> (Vec<String>, Result<Plan>) {
        let mut notes = Notes::default();
        let planned = self.world.plan(Words(command), &mut notes);
        match &planned {
            Ok(plan) => notes.0.extend([plan.changes(), details(plan)].concat()),
            Err(error) => notes.0.push(error.to_string()),
        }
        (notes.0, planned)
    }

    fn deploy(&mut self) {
        let flags = ["", "", " --prune", " --prune", " --force", " --pull=always"];
        let flag = flags[self.below(6) as usize];
        let command = format!("{}{flag}", self.verb);
        writeln!(self.script, "$ {command} --accept").unwrap();

        // The check before a build and the dry run say what the deploy says.
        let checked = self.world.check_only(Words(&command), &mut Notes::default());
        let (of_dry_run, _) = self.plan(&command);
        let (of_deploy, planned) = self.plan(&command);
        assert_eq!(of_dry_run, of_deploy);
        assert_eq!(
            checked.err().map(|e| e.to_string()),
            planned.as_ref().err().map(|e| e.to_string())
        );
        let Ok(mut plan) = planned else {
            return;
        };

        if self.below(5) == 0
            && let Some(name) = self.interfere()
            && plan.steps.iter().any(|step| step.name == name)
        {
            assert!(!self.world.is_current(&plan));
            plan = self.plan(&command).1.unwrap();
        }
        assert!(self.world.is_current(&plan));

        // The user has agreed to exactly the harms of the plan, so the leader refuses any other.
        let earlier = self.world.task_ids();
        self.world.execute(&plan).unwrap();
        if plan.method == Method::Release {
            let release = &releases::list(self.world.state(), "shop")[0];
            assert_eq!(release.state(), ReleaseState::Deployed);
        }
        let with_new_tasks = self.world.with_new_tasks(&earlier);
        for step in plan.steps.iter().filter(|step| step.action == Action::Keep) {
            assert!(!with_new_tasks.contains(&step.name), "{} has new tasks", step.name);
        }

        self.assert_files_run();
        let (said, again) = self.plan(&format!("{} --pull=missing", self.verb));
        let again = again.unwrap();
        let is_idle = again.steps.iter().all(|step| !step.is_sent());
        assert!(is_idle && again.method != Method::Release, "{said:#?}");
        assert!(again.harms.all().is_empty(), "{said:#?}");
    }

    fn assert_files_run(&self) {
        for (name, declared) in &self.services {
            let service = self.world.service(&format!("shop_{name}")).unwrap().unwrap();
            let running = container(service.spec.as_ref().unwrap()).unwrap();

            assert!(running.image.starts_with(&format!("{name}:{}@", declared.version)));
            assert_eq!(running.env, [format!("VALUE={}", declared.value)]);
            assert_eq!(running.mounts.len(), usize::from(declared.volume.is_some()));
            let values: Vec<_> = running
                .secrets
                .iter()
                .map(|secret| &self.world.files[&secret.secret_id].data)
                .collect();
            let expected = self.password.to_string().into_bytes();
            assert_eq!(values, Vec::from_iter(declared.has_secret.then_some(&expected)));
        }
    }
}

impl Drop for History {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.script);
        }
    }
}

fn play(seed: u64) {
    let mut history = History {
        world: World::new(),
        random: SeededEntropy::new(seed),
        verb: if seed.is_multiple_of(3) { "deploy" } else { "up" },
        services: BTreeMap::new(),
        password: 0,
        script: format!("## Seed {seed}\n"),
    };
    history.run("node x86_64", "");
    for name in NAMES {
        (0..3).for_each(|version| history.run(&format!("fact registry {name}:{version} = 1"), ""));
    }

    for round in 0..DEPLOYS {
        let edits = if round == 0 { 8 } else { history.below(4) };
        (0..edits).for_each(|_| history.edit_files());
        history.write_files();

        match history.below(8) {
            0 => history.run("rollback", ""),
            1 => history.run(&format!("fact registry web:0 = {round}"), ""),
            2 => drop(history.interfere()),
            _ => {}
        }
        history.deploy();
    }
}

#[test]
fn histories_end_with_what_the_files_say_and_their_dry_runs_agree() {
    let seeds = env::var("HISTORY_SEEDS").unwrap_or_else(|_| "0..12".to_owned());
    let (start, end) = seeds.split_once("..").expect("HISTORY_SEEDS is START..END");
    let seeds: std::ops::Range<u64> = start.parse().unwrap()..end.parse().unwrap();

    let lanes = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for lane in 0..lanes {
            let seeds = seeds.clone();
            scope.spawn(move || seeds.skip(lane).step_by(lanes).for_each(play));
        }
    });
}
