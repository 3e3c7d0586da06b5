//! Generated histories of a project with a member set.
//!
//! No step waits for the one before it to finish, so deploys and drains overlap. The oracle
//! reads every transaction: a member is stopped only while both others run, and it stays with its
//! data. After the last step, the set must become whole again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Problems, expect_problems};
use serde_json::json;
use types::entropy::{Entropy, SeededEntropy};
use types::{NodeId, ServiceId, Task, TaskState};

use crate::observer::Observer;
use crate::site::{MANAGER, SOON};

const MEMBERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Deploy,
    DeployBroken,
    Rollback,
    Restart,
    Drain(usize),
    ActivateAll,
    /// Removes `x-members`, and adds it again.
    ToggleKey,
    RebootAll,
}

fn generate(seed: u64) -> Vec<Step> {
    let mut entropy = SeededEntropy::new(seed);
    let draw = |_| match entropy.next_u64() % 14 {
        0..3 => Step::Deploy,
        3 => Step::DeployBroken,
        4 | 5 => Step::Rollback,
        6 => Step::Restart,
        node @ 7..10 => Step::Drain(usize::try_from(node - 7).unwrap_or_default()),
        10 | 11 => Step::ActivateAll,
        12 => Step::ToggleKey,
        _ => Step::RebootAll,
    };
    (0..8).map(draw).collect()
}

/// How the file declares the members.
#[derive(Debug, Clone, Copy)]
enum Form {
    Replicas,
    Services,
}

/// What a deploy sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Working,
    Broken,
    WithoutKey,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    service: Option<ServiceId>,
    slot: u64,
}

struct Run {
    cluster: Cluster,
    observer: Observer,
    form: Form,
    version: u32,
    running: BTreeSet<Member>,
    /// The node on which each member has first run.
    homes: BTreeMap<Member, Option<NodeId>>,
    has_toggled_key: bool,
}

impl Run {
    fn start(form: Form) -> Result<Self> {
        expect_problems(&[Problems::Tasks, Problems::Data]);
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, MEMBERS)?;
        cluster.ctl_ok(MANAGER, &["cluster", "update", "--dispatcher-heartbeat=1m"])?;
        cluster.ctl_ok(MANAGER, &["node", "drain", "n1"])?;

        Ok(Self {
            observer: Observer::start(cluster.node(MANAGER))?,
            cluster,
            form,
            version: 0,
            running: BTreeSet::new(),
            homes: BTreeMap::new(),
            has_toggled_key: false,
        })
    }

    fn swarmctl(&self, line: &str) -> Result<integration::Output> {
        let output = self.cluster.ctl(MANAGER, &line.split(' ').collect::<Vec<_>>())?;
        println!("$ swarmctl {line}\n{}{}", output.out, output.err);
        Ok(output)
    }

    fn deploy(&mut self, content: Content) -> Result<()> {
        self.version += 1;
        let names: &[&str] = match self.form {
            Form::Replicas => &["db"],
            Form::Services => &["db1", "db2", "db3"],
        };

        let mut file = json!({});
        for name in names {
            let policy = json!({"monitor": "100ms"});
            let service = &mut file["services"][name];
            *service = json!({
                "image": "db",
                "restart": "always",
                "environment": {"VERSION": self.version.to_string()},
                "x-members": if content == Content::WithoutKey { "false" } else { "db" },
                "volumes": [format!("{name}:/data")],
                "deploy": {
                    "replicas": MEMBERS / names.len(),
                    "update_config": policy,
                    "rollback_config": policy,
                },
            });
            if content == Content::Broken {
                service["labels"] = json!({"sim.fail-start": "broken"});
            }
            file["volumes"][name] = json!({});
        }

        let path = self.cluster.dir().join("compose.yaml");
        fs::write(&path, file.to_string())?;
        let up = format!("compose -p shop -f {} up --no-wait --pull never", path.display());
        self.swarmctl(&up)?.ok().map(drop)
    }

    fn play(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Deploy => self.deploy(Content::Working)?,
            Step::DeployBroken => self.deploy(Content::Broken)?,
            // A rollback could return to the release without the key, which promises nothing.
            Step::Rollback if self.has_toggled_key => {}
            // There may be no release to return to.
            Step::Rollback => drop(self.swarmctl("compose -p shop rollback --no-wait")?),
            Step::Restart => {
                for service in self.cluster.list_services(MANAGER)? {
                    self.swarmctl(&format!("service update -d --force {}", service.name))?.ok()?;
                }
            }
            Step::Drain(worker) => {
                drop(self.swarmctl(&format!("node drain -d n{}", worker + 2))?.ok()?)
            }
            Step::ActivateAll => {
                for node in &self.cluster.nodes()[1..] {
                    self.swarmctl(&format!("node update --availability=active {}", node.name))?
                        .ok()?;
                }
            }
            Step::ToggleKey => {
                self.has_toggled_key = true;
                for content in [Content::Working, Content::WithoutKey, Content::Working] {
                    self.converge_on(content)?;
                }
            }
            Step::RebootAll => {
                self.converge_on(Content::Working)?;
                println!("{}", self.cluster.reboot(MANAGER, &["n2", "n3", "n4"])?.ok()?);
            }
        }
        Ok(())
    }

    /// Ends all drains, deploys, and waits until every member runs that version.
    fn converge_on(&mut self, content: Content) -> Result<()> {
        self.play(Step::ActivateAll)?;
        self.deploy(content)?;

        let wanted = format!("VERSION={}", self.version);
        let is_current = |task: &&Task| {
            runs(task) && task.spec().container().is_some_and(|c| c.env.contains(&wanted))
        };
        let deadline = Instant::now() + SOON;
        while self.observer.view.tasks.values().filter(is_current).count() < MEMBERS {
            ensure!(
                self.check_next(deadline)?,
                "the set does not converge: {}",
                self.swarmctl("stack ps --no-trunc shop")?.out
            );
        }

        self.cluster.wait("the release to end", SOON, |cluster| {
            let args = ["compose", "-p", "shop", "history", "--format", "{{.Outcome}}"];
            Ok(cluster.ctl_ok(MANAGER, &args)?.trim_end().ends_with("deployed").then_some(()))
        })
    }

    /// Checks the next transaction. Returns `false` if the deadline comes first.
    fn check_next(&mut self, deadline: Instant) -> Result<bool> {
        if !self.observer.advance(deadline)? {
            return Ok(false);
        }

        let mut running = BTreeSet::new();
        for task in self.observer.view.tasks.values().filter(|task| runs(task)) {
            let member = Member { service: task.service_id, slot: task.slot };
            let home = *self.homes.entry(member).or_insert(task.node_id);
            ensure!(home == task.node_id, "{member:?} has left its data");
            ensure!(running.insert(member), "{member:?} runs twice");
        }

        let nodes: BTreeSet<_> = self.homes.values().collect();
        ensure!(nodes.len() == self.homes.len(), "two members share a node");
        ensure!(
            running.len() >= self.running.len().min(MEMBERS - 1),
            "a second member was stopped"
        );
        self.running = running;
        Ok(true)
    }
}

fn runs(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.is_runnable()
}

fn play(form: Form, steps: &[Step]) -> Result<()> {
    let mut run = Run::start(form)?;
    if steps.contains(&Step::RebootAll) {
        (1..=MEMBERS).try_for_each(|node| run.cluster.allow_reboots(MANAGER, node))?;
    }
    run.converge_on(Content::Working)?;

    for step in steps {
        run.play(*step)?;
        let pause_end = Instant::now() + Duration::from_millis(300);
        while run.check_next(pause_end)? {}
    }
    run.converge_on(Content::Working)
}

fn explore(seeds: Range<u64>) -> Result<()> {
    for seed in seeds {
        let form = if seed.is_multiple_of(2) { Form::Replicas } else { Form::Services };
        let steps = generate(seed);
        play(form, &steps).with_context(|| format!("seed {seed}: {form:?} {steps:?}"))?;
    }
    Ok(())
}

#[test]
fn two_drains_and_a_deploy_take_no_second_member() -> Result<()> {
    play(Form::Services, &[Step::Drain(0), Step::Drain(1), Step::Deploy])
}

#[test]
#[ignore = "soak: plays many histories of a member set"]
fn no_history_takes_a_second_member() -> Result<()> {
    let seeds = std::env::var("HISTORY_SEEDS").unwrap_or_else(|_| "0..20".to_owned());
    let (start, end) = seeds.split_once("..").context("HISTORY_SEEDS must be START..END")?;
    explore(start.parse()?..end.parse()?)
}
