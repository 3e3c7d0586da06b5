//! Generated histories of two projects of one compose file, with builds, commits and previews.
//!
//! There is one rule: no step changes an object, an image or a file of another stack. A moved image
//! tag shows only in a later deploy, so a stack may also get no image that another one has built,
//! unless it has asked for that.

mod checkout;
mod inventory;
mod source;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use integration::{Cluster, Output, Problems, Rig, expect_problems, program_or_skip};

pub(crate) use self::checkout::archive;
use self::checkout::{Checkout, TAKEN_PORT};
use self::inventory::Inventory;
use self::source::Source;
use crate::generator::draw;
use crate::script::{Player, explore, require};
use crate::seeds;
use crate::site::MANAGER;

const PROJECTS: [&str; 2] = ["live", "trial"];

const START: &str = "ship live ; ship trial";

const STEPS: &[&str] = &[
    "ship live|trial|trial",
    "commit live|trial ; build live|trial",
    "refused-ship live|trial",
    "up live|trial",
    "up|stack-deploy live|trial",
    "set-variable live|trial",
    "rollback live|trial",
    "promote live|trial",
    "down|down-v live|trial",
    "preview live|trial 7|8",
    "preview live 7 ; close live 7",
    "close live|trial 7|8",
];

/// Commits to the stack that is deployed from Git. Each names the volume of a stack.
const GIT_STEPS: &[&str] = &["push ops|ops|live"];

/// Histories that have shown a fault.
const REGRESSIONS: [&str; 2] =
    ["ship live; ship trial; up live", "ship live; refused-ship trial; up live"];

/// Part of the warning with which a project without any build gets that of another.
const BORROWS: &str = "so it gets the one that project";

struct Team {
    cluster: Cluster,
    checkouts: BTreeMap<&'static str, Checkout>,
    source: Option<Source>,
    /// The projects that may have previews.
    granted: BTreeSet<String>,
    /// The stacks that the rule protects. A preview is removed in the background, so it leaves this
    /// set when it is closed.
    stacks: BTreeSet<String>,
    inventory: Inventory,
    /// The digests of the images that each stack has built or asked for.
    own_images: BTreeMap<String, BTreeSet<String>>,
}

impl Player for Team {
    fn perform(&mut self, words: &[&str]) -> Result<()> {
        let (stack, output) = match *words {
            ["commit", project] => return self.checkout(project)?.commit(),
            ["push", owner] => (source::STACK.to_owned(), self.push(owner)?),
            [verb, project] => (project.to_owned(), self.change_project(verb, project)?),
            [verb, project, name] => {
                (format!("{name}-{project}"), self.change_preview(verb, project, name)?)
            }
            _ => bail!("there is no such step"),
        };

        let before = self.take_inventory()?;
        let own = self.own_images.entry(stack.clone()).or_default();
        own.extend(self.inventory.images.difference(&before.images).cloned());
        if words[0] == "promote" || output.err.contains(BORROWS) {
            own.extend(self.inventory.stored_images_of(&stack));
        }
        // A project may build the very image that its preview has built.
        if output.err.contains("building image") {
            own.extend(self.inventory.tagged_images_of(&stack));
        }
        self.check(&stack, &before)
    }
}

impl Team {
    fn simulated() -> Result<Self> {
        Self::start(Cluster::loopback("sim")?)
    }

    fn with_engine() -> Result<Self> {
        Self::start(Cluster::on_rig(Rig::up(1)?)?)
    }

    fn start(mut cluster: Cluster) -> Result<Self> {
        expect_problems(&[Problems::Tasks, Problems::Data]);
        cluster.form(1, 0)?;
        // On an overloaded machine, the only node must not count as down.
        cluster.ctl_ok(MANAGER, &["cluster", "update", "--dispatcher-heartbeat=1m"])?;
        let holder = format!(
            "service create -d --name=other --replicas=0 --no-resolve-image -p {TAKEN_PORT} busybox"
        );
        cluster.ctl_ok(MANAGER, &holder.split(' ').collect::<Vec<_>>())?;

        let mut checkouts = BTreeMap::new();
        for project in PROJECTS {
            checkouts.insert(project, Checkout::create(&cluster, project)?);
        }

        Ok(Self {
            inventory: Inventory::take(&cluster, &BTreeSet::new())?,
            cluster,
            checkouts,
            source: None,
            granted: BTreeSet::new(),
            stacks: BTreeSet::new(),
            own_images: BTreeMap::new(),
        })
    }

    fn checkout(&mut self, project: &str) -> Result<&mut Checkout> {
        self.checkouts.get_mut(project).context("there is no such project")
    }

    fn swarmctl(&self, project: &str, line: &str) -> Result<Output> {
        let checkout = self.checkouts.get(project).context("there is no such project")?;
        checkout.swarmctl(&self.cluster, line)
    }

    /// Runs a step that the cluster may refuse, unless it builds. Otherwise a cluster that refuses
    /// everything would keep the rule.
    fn change_project(&mut self, verb: &str, project: &str) -> Result<Output> {
        self.stacks.insert(project.to_owned());
        let is_refused = verb == "refused-ship";
        let checkout = self.checkout(project)?;
        checkout.edit(is_refused)?;
        if verb.ends_with("ship") {
            checkout.commit()?;
        }

        let other = if project == PROJECTS[0] { PROJECTS[1] } else { PROJECTS[0] };
        let line = match verb {
            "ship" | "refused-ship" => "compose up -d --build".to_owned(),
            "build" => "compose build".to_owned(),
            "up" => "compose up -d".to_owned(),
            "stack-deploy" => format!("stack deploy --no-resolve-image -c compose.yaml {project}"),
            "set-variable" => format!("compose env set STORED={}", checkout.edits()),
            "rollback" => "compose rollback".to_owned(),
            "promote" => format!("compose up -d --images-from {other}"),
            "down" => "compose down".to_owned(),
            "down-v" => "compose down -v".to_owned(),
            _ => bail!("there is no such step"),
        };

        let output = self.swarmctl(project, &line)?;
        if verb.ends_with("ship") || verb == "build" {
            ensure!(output.code == i32::from(is_refused), "the exit code is {}", output.code);
        }
        Ok(output)
    }

    fn change_preview(&mut self, verb: &str, project: &str, name: &str) -> Result<Output> {
        let stack = format!("{name}-{project}");
        if verb == "close" {
            self.stacks.remove(&stack);
            return self.swarmctl(project, &format!("compose --preview {name} down"));
        }
        ensure!(verb == "preview", "there is no such step");
        self.allow_previews(project)?;

        let checkout = self.checkout(project)?;
        checkout.edit(false)?;
        checkout.commit()?;
        let output = self.swarmctl(project, &format!("compose --preview {name} up -d --build"))?;

        // The cluster may still be removing an earlier preview of that name.
        let is_first = !self.own_images.contains_key(&stack);
        ensure!(output.code == 0 || !is_first, "the preview was refused");
        if output.code == 0 {
            self.stacks.insert(stack);
        }
        Ok(output)
    }

    /// Previews need a stack with a deployer. Until its first one, a project has only admins.
    fn allow_previews(&mut self, project: &str) -> Result<()> {
        if self.granted.insert(project.to_owned()) {
            let user = format!("user add ci-{project} --role deployer --stack {project}");
            self.swarmctl(project, &user)?.ok()?;
            let grant = format!("stack grant {project} --preview-domain pr.example.com");
            self.swarmctl(project, &grant)?.ok()?;
        }
        Ok(())
    }

    fn push(&mut self, owner: &str) -> Result<Output> {
        let source = match &mut self.source {
            Some(source) => source,
            none @ None => none.insert(Source::start(&self.cluster)?),
        };
        let output = source.deploy(&self.cluster, owner)?;
        ensure!(output.code == 0 || owner != source::STACK, "the commit was not deployed");

        self.stacks.insert(source::STACK.to_owned());
        Ok(output)
    }

    /// Takes a new inventory, and returns the previous one.
    fn take_inventory(&mut self) -> Result<Inventory> {
        let inventory = Inventory::take(&self.cluster, &self.stacks)?;
        Ok(std::mem::replace(&mut self.inventory, inventory))
    }

    /// Checks a step that was meant for the stack `actor`.
    fn check(&self, actor: &str, before: &Inventory) -> Result<()> {
        let after = &self.inventory;
        for stack in self.stacks.iter().filter(|stack| *stack != actor) {
            let changes = after.changes_since(before, stack);
            require(changes.is_empty(), || format!("{actor} has changed {stack}: {changes:#?}"))?;
        }

        let own = self.own_images.get(actor).context("the stack is unknown")?;
        let runs = after.stored_images_of(actor);
        require(runs.is_subset(own), || format!("{actor} runs {runs:?}, but has built {own:?}"))?;

        let foreign = after.foreign_volumes_of(actor);
        require(foreign.is_empty(), || format!("{actor} mounts {foreign:?}"))
    }
}

#[test]
fn a_build_of_one_project_does_not_reach_the_other() -> Result<()> {
    explore(REGRESSIONS.map(str::to_owned), Team::simulated)
}

#[test]
#[ignore = "soak: plays many histories of two projects and their previews"]
fn no_step_changes_another_stack() -> Result<()> {
    explore(seeds("0..12")?.map(|seed| draw(seed, START, STEPS, 10)), Team::simulated)
}

#[test]
#[ignore = "soak: builds images and runs Gitea on a host"]
fn no_step_changes_the_files_of_another_stack() -> Result<()> {
    let has_rig = test_skip::require(Rig::missing().is_none(), "needs a machine for the rig");
    if !has_rig || program_or_skip("gitea")?.is_none() {
        return Ok(());
    }

    let start = format!("{START} ; preview live 7 ; push ops ; push live ; close live 7");
    let steps = [STEPS, GIT_STEPS].concat();
    explore(seeds("0..1")?.map(|seed| draw(seed, &start, &steps, 5)), Team::with_engine)
}
