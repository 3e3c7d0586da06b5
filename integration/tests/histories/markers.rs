//! Generated histories of pipelines that build an image, and then deploy the stack `shop`.
//!
//! Each build has a marker. There is one rule: after a build and a deploy that succeed, the stack
//! has the marker of that build. A pipeline of this release that nothing disturbs must succeed.
//!
//! | Step | Meaning |
//! |---|---|
//! | `tags fixed`, `tags unique` | The builds share one tag, or each has its own |
//! | `builder KIND` | What becomes of the following builds; see [`workspace`] |
//! | `build CLIENT PROJECT` | `compose build`, without `-p` if the project is `dir` |
//! | `deploy CLIENT ENTRANCE` | One of the commands that give a service an image |
//! | `rival PROJECT`, `staging` | Another checkout builds, or builds and deploys staging |

mod workspace;

use anyhow::{Result, bail, ensure};
use integration::{Binaries, Cluster, Docker, Output, Release, Rig};

use self::workspace::Workspace;
use crate::generator::draw;
use crate::script::{Player, explore, require};
use crate::seeds;
use crate::site::{MANAGER, SOON};

const START: &str = "tags fixed|fixed|unique ; build new dir|shop ; deploy new stack-deploy|up";

const STEPS: &[&str] = &[
    "build new dir|dir|shop|ci ; deploy new stack-deploy|up|no-build|rebuild|update|never|docker",
    "build new|last dir|shop|ci ; deploy new|last stack-deploy|up|no-build|update",
    "build last dir|shop|ci ; deploy last stack-deploy|up|no-build|rebuild|update",
    "build new dir|shop ; staging ; deploy new|last stack-deploy|up|no-build|update",
    "build new dir|shop ; rival dir|shop|ci ; deploy new stack-deploy|up|no-build",
    "rollback",
    "tags fixed|fixed|unique",
];

/// The steps that need the script in place of `docker`.
const BUILDER_STEPS: &[&str] =
    &["builder remote|silent|crowded ; build new dir|shop ; deploy new no-build ; builder usual"];

/// Histories that have shown a fault. Each follows a first deploy from the checkout.
const REGRESSIONS: [&str; 6] = [
    "build new dir; deploy new stack-deploy; build last dir; deploy last no-build",
    "build new dir; deploy new no-build; rollback; build new dir; deploy new update",
    "build new ci; deploy new stack-deploy; deploy last stack-deploy; deploy last update",
    "build new shop; rival shop; deploy new stack-deploy",
    "build new shop; builder remote; build new shop; deploy new up; builder silent; build new shop",
    "build new shop; builder crowded; build new shop; deploy new no-build",
];

struct Pipelines {
    cluster: Cluster,
    /// The checkout of the pipeline that is checked.
    repo: Workspace,
    /// That of everybody else.
    clone: Workspace,
    has_unique_tags: bool,
    builds: u32,
    /// The marker of the pipeline's last build, unless that has failed or was rolled back.
    expected: Option<String>,
    /// Whether the next deploy of this release has no reason to fail.
    must_succeed: bool,
}

impl Player for Pipelines {
    fn perform(&mut self, words: &[&str]) -> Result<()> {
        match *words {
            ["tags", kind] => self.has_unique_tags = kind == "unique",
            ["builder", kind] => kind.clone_into(&mut self.repo.builder),
            ["build", client, project] => self.build(client, project)?,
            ["deploy", client, entrance] => self.deploy(client, entrance)?,
            ["rival", project] => {
                self.run_elsewhere(&format!("compose {} build", flag_for(project)))?;
                self.must_succeed = false;
            }
            ["staging"] => self.run_elsewhere("compose -p staging up -d --build")?,
            ["rollback"] => {
                self.repo.run(&self.cluster, &programs("new")?, "compose -p shop rollback")?;
                self.expected = None;
            }
            _ => bail!("there is no such step"),
        }
        Ok(())
    }
}

impl Pipelines {
    fn simulated() -> Result<Self> {
        let cluster = Cluster::loopback("sim")?;
        workspace::install_docker(cluster.dir())?;
        Self::start(cluster)
    }

    fn with_engine() -> Result<Self> {
        Self::start(Cluster::on_rig(Rig::up(1)?)?)
    }

    fn start(mut cluster: Cluster) -> Result<Self> {
        cluster.form(1, 0)?;
        // On an overloaded machine, the only node must not count as down.
        cluster.ctl_ok(MANAGER, &["cluster", "update", "--dispatcher-heartbeat=1m"])?;

        Ok(Self {
            repo: Workspace::create(&cluster, "repo")?,
            clone: Workspace::create(&cluster, "clone")?,
            cluster,
            has_unique_tags: false,
            builds: 0,
            expected: None,
            must_succeed: false,
        })
    }

    fn next_marker(&mut self) -> String {
        self.builds += 1;
        format!("m{}", self.builds)
    }

    fn tag_for<'a>(&self, marker: &'a str) -> &'a str {
        if self.has_unique_tags { marker } else { "latest" }
    }

    fn build(&mut self, client: &str, project: &str) -> Result<()> {
        let marker = self.next_marker();
        let tag = self.tag_for(&marker);
        self.repo.edit(&self.cluster, &marker, tag)?;

        let line = format!("compose {} build", flag_for(project));
        let output = self.repo.run(&self.cluster, &programs(client)?, &line)?;
        let is_exported = self.repo.builder != "silent";
        require((output.code == 0) == is_exported, || format!("exit code {}", output.code))?;
        ensure!(is_exported || output.err.contains("exported no image"), "no cause is named");

        self.expected = is_exported.then_some(marker);
        self.must_succeed = is_exported && client == "new" && project != "ci";
        Ok(())
    }

    fn run_elsewhere(&mut self, line: &str) -> Result<()> {
        let marker = self.next_marker();
        let tag = self.tag_for(&marker);
        self.clone.edit(&self.cluster, &marker, tag)?;
        self.clone.run(&self.cluster, &programs("new")?, line)?.ok().map(drop)
    }

    fn deploy(&mut self, client: &str, entrance: &str) -> Result<()> {
        let output = self.enter(client, entrance)?;
        if output.code != 0 {
            let is_allowed = output.code == 1 && !(self.must_succeed && client == "new");
            require(is_allowed, || format!("the deploy has exit code {}", output.code))?;

            let names_remedy = output.err.contains("--images-from");
            ensure!(names_remedy || client != "new" || self.expected.is_none(), "no remedy");
            return Ok(());
        }

        let Some(marker) = &self.expected else { return Ok(()) };
        require(self.has_marker(marker)?, || format!("the deploy has left out build {marker}"))
    }

    fn enter(&self, client: &str, entrance: &str) -> Result<Output> {
        let image = &self.repo.image;
        let line = match entrance {
            "docker" if self.cluster.rig().is_err() && Docker::is_installed()? => {
                let update = format!("service update -d --no-resolve-image --image {image}");
                return self.cluster.docker(MANAGER).sh(&format!("docker {update} shop_web"));
            }
            "stack-deploy" => "stack deploy -c compose.yaml --detach=false shop".to_owned(),
            "up" => "compose -p shop up -d".to_owned(),
            "no-build" => "compose -p shop up -d --no-build".to_owned(),
            "rebuild" => "compose -p shop up -d --build".to_owned(),
            "update" | "docker" => format!("service update --image {image} shop_web"),
            "never" => format!("service update --pull never --image {image} shop_web"),
            _ => bail!("there is no such entrance"),
        };
        self.repo.run(&self.cluster, &programs(client)?, &line)
    }

    /// Asks the task for its marker. Without an engine, only the spec has the ID of the image.
    fn has_marker(&self, marker: &str) -> Result<bool> {
        if self.cluster.rig().is_ok() {
            self.cluster.wait_running(MANAGER, "shop_web", 1, SOON)?;
            let found = self.cluster.ctl_ok(MANAGER, &["exec", "shop_web", "cat", "/marker"])?;
            return Ok(found.trim() == marker);
        }

        let format = "--format={{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let image = self.cluster.ctl_ok(MANAGER, &["service", "inspect", format, "shop_web"])?;
        Ok(image.trim().ends_with(&workspace::image_id(marker)?))
    }
}

fn flag_for(project: &str) -> String {
    if project == "dir" { String::new() } else { format!("-p {project}") }
}

/// Returns the programs of a client. Those of this build stand in for a release that is missing.
fn programs(client: &str) -> Result<Binaries> {
    let released = match client {
        "new" => None,
        "last" => Release::LAST.programs()?,
        _ => bail!("there is no such client"),
    };
    released.map_or_else(Binaries::built, Ok)
}

#[test]
fn the_usual_pipeline_deploys_each_of_its_builds() -> Result<()> {
    let pipeline = "build new dir; deploy new stack-deploy";
    explore([format!("{pipeline}; {pipeline}")], Pipelines::simulated)
}

#[test]
#[ignore = "soak: plays histories of pipelines"]
fn no_earlier_fault_deploys_another_build() -> Result<()> {
    let after_start = |steps| format!("build new dir; deploy new stack-deploy; {steps}");
    explore(REGRESSIONS.map(after_start), Pipelines::simulated)
}

#[test]
#[ignore = "soak: plays many histories of pipelines"]
fn a_deploy_that_succeeds_has_the_build_before_it() -> Result<()> {
    let steps = [STEPS, BUILDER_STEPS].concat();
    explore(seeds("0..12")?.map(|seed| draw(seed, START, &steps, 10)), Pipelines::simulated)
}

#[test]
#[ignore = "soak: builds images on a host"]
fn the_tasks_have_the_marker_of_the_build_before_their_deploy() -> Result<()> {
    if !test_skip::require(Rig::missing().is_none(), "needs a machine for the rig") {
        return Ok(());
    }
    explore(seeds("0..1")?.map(|seed| draw(seed, START, STEPS, 6)), Pipelines::with_engine)
}
