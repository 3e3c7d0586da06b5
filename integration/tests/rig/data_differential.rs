//! Runs generated projects under Docker Compose on one host and under swarmd on three.
//!
//! After each step, every replica writes to each of its writable mounts. Whatever a container of
//! Docker Compose can then read, the corresponding task must be able to read too.

mod project;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use integration::Cluster;

use self::project::{IMAGE_VOLUME, IMAGE_WITH_VOLUME, Place, Project, Service, Step};
use crate::support::{IMAGE, empty_cluster};

const NODES: usize = 3;
const COMPOSE_HOST: usize = NODES + 1;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

/// The lines that can be read, by service, replica and mount target.
type Readable = BTreeMap<(String, usize, String), BTreeSet<String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Orchestrator {
    DockerCompose,
    Swarmd,
}

/// A running container.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    number: usize,
    host: usize,
    name: String,
    started_at: String,
}

/// One of the two deployments of a project.
struct Deployment<'a> {
    cluster: &'a Cluster,
    orchestrator: Orchestrator,
    project: String,
    dir: PathBuf,
}

impl<'a> Deployment<'a> {
    fn new(cluster: &'a Cluster, orchestrator: Orchestrator, name: &str) -> anyhow::Result<Self> {
        let dir = cluster.dir().join(format!("{orchestrator:?}")).join(name);
        project::write_sources(&dir)?;
        Ok(Self { cluster, orchestrator, project: name.to_owned(), dir })
    }

    fn docker(&self, host: usize, args: &[&str]) -> anyhow::Result<String> {
        self.cluster.rig()?.docker(host, args)?.ok()
    }

    fn compose(&self, args: &[&str]) -> anyhow::Result<()> {
        let mut command = match self.orchestrator {
            Orchestrator::Swarmd => self.cluster.ctl_command(0, &["compose"]),
            Orchestrator::DockerCompose => {
                let socket = self.cluster.rig()?.engine(COMPOSE_HOST)?.0;
                let mut command = Command::new("docker-compose-5");
                command.env("DOCKER_HOST", format!("unix://{}", socket.display()));
                command
            }
        };
        command.current_dir(&self.dir).env("PWD", &self.dir);
        let done = command.args(args).output().context("run compose")?;
        let errors = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "compose {args:?}: {errors}");
        Ok(())
    }

    fn up(&self, project: &Project) -> anyhow::Result<()> {
        std::fs::write(self.dir.join("compose.yaml"), project.yaml()?)?;
        self.compose(&["up", "-d", "--pull=never", "--wait-timeout=240"])
    }

    /// Returns the running containers of a service, in the order of their numbers.
    fn replicas(&self, service: &Service) -> anyhow::Result<Vec<Replica>> {
        // The names are PROJECT-SERVICE-NUMBER and PROJECT_SERVICE.SLOT.ID.
        let (hosts, separator, position) = match self.orchestrator {
            Orchestrator::DockerCompose => (COMPOSE_HOST..=COMPOSE_HOST, '-', 2),
            Orchestrator::Swarmd => (1..=NODES, '.', 1),
        };
        let label = format!("--filter=label=test.service={}-{}", self.project, service.name);
        let list = ["ps", &label, "--filter=status=running", "--format={{.Names}}"];
        let mut replicas = Vec::new();
        for host in hosts {
            for name in self.docker(host, &list)?.lines() {
                let number = name.split(separator).nth(position).context("no number")?;
                replicas.push(Replica {
                    number: number.parse()?,
                    host,
                    name: name.to_owned(),
                    started_at: self.docker(host, &["inspect", "-f={{.State.StartedAt}}", name])?,
                });
            }
        }
        replicas.sort();
        Ok(replicas)
    }

    /// Waits until a service has its number of replicas, and `crashed` is not among them.
    fn settled(
        &self,
        service: &Service,
        crashed: Option<&Replica>,
    ) -> anyhow::Result<Vec<Replica>> {
        let what = format!("the replicas of {}", service.name);
        self.cluster.wait(&what, SETTLE_TIMEOUT, |_| {
            let replicas = self.replicas(service)?;
            let is_stale = crashed.is_some_and(|crashed| replicas.contains(crashed));
            ensure!(!is_stale && replicas.len() == service.replicas, "{replicas:?}");
            Ok(Some(replicas))
        })
    }

    fn exec(&self, replica: &Replica, script: &str) -> anyhow::Result<String> {
        self.docker(replica.host, &["exec", &replica.name, "sh", "-ec", script])
    }

    fn crash(&self, service: &Service) -> anyhow::Result<()> {
        let first = self.settled(service, None)?.remove(0);
        // The command may die with its container, so only the restart shows that it worked.
        let _status = self.exec(&first, "kill -USR1 1");
        self.settled(service, Some(&first)).map(drop)
    }

    fn drain(&self, project: &Project, service: &Service) -> anyhow::Result<()> {
        let host = self.settled(service, None)?[0].host;
        let node = &self.cluster.node(host - 1).name;
        let set = |to| self.cluster.ctl(0, &["node", "update", "--availability", to, node]);
        // A drain may be refused.
        if set("drain")?.code != 0 {
            return Ok(());
        }
        self.cluster.wait("an empty node", SETTLE_TIMEOUT, |_| {
            Ok(self.docker(host, &["ps", "-q"])?.is_empty().then_some(()))
        })?;
        set("active")?.ok()?;
        self.up(project)
    }

    fn apply(&self, project: &Project, step: Step) -> anyhow::Result<()> {
        match (step, self.orchestrator) {
            (Step::Update(_) | Step::Scale(_), _) => self.up(project),
            (Step::Crash(index), _) => self.crash(&project.services[index]),
            (Step::Drain(_), Orchestrator::DockerCompose) => Ok(()),
            (Step::Drain(index), _) => self.drain(project, &project.services[index]),
            (Step::Recreate, _) => self.compose(&["down"]).and_then(|()| self.up(project)),
        }
    }

    /// Lets every replica write, and then returns what each can read.
    fn write_and_read(&self, project: &Project, round: usize) -> anyhow::Result<Readable> {
        let mut all = Vec::new();
        for service in &project.services {
            for (rank, replica) in self.settled(service, None)?.into_iter().enumerate() {
                let mark = format!("round{round}-{}-{rank}", service.name);
                self.exec(&replica, &write_script(service, &mark))?;
                all.push((service, rank, replica));
            }
        }
        let mut readable = Readable::new();
        for (service, rank, replica) in all {
            for line in self.exec(&replica, &read_script(service))?.lines() {
                let (target, mark) = line.split_once(' ').context("no target")?;
                let key = (service.name.clone(), rank, target.to_owned());
                readable.entry(key).or_default().insert(mark.to_owned());
            }
        }
        Ok(readable)
    }
}

fn write_script(service: &Service, mark: &str) -> String {
    let writable = service.mounts.iter().filter(|mount| mount.is_writable);
    let commands = writable.map(|mount| match mount.place {
        Place::File => format!("echo {mark} >> {}\n", mount.place.target()),
        place => format!("echo {mark} > {}/{mark}\n", place.target()),
    });
    commands.collect()
}

fn read_script(service: &Service) -> String {
    let targets = service.mounts.iter().map(|mount| mount.place.target());
    let read = |target| format!("find {target} -type f -exec sed 's|^|{target} |' {{}} +\n");
    targets.map(read).collect()
}

fn ensure_nothing_is_lost(theirs: &Readable, ours: &Readable) -> anyhow::Result<()> {
    ensure!(!theirs.is_empty(), "Docker Compose's containers read nothing");
    let missing = theirs.iter().filter_map(|(key, expected)| {
        let found = ours.get(key).cloned().unwrap_or_default();
        let lost: Vec<_> = expected.difference(&found).collect();
        (!lost.is_empty()).then(|| format!("{key:?} cannot read {lost:?}"))
    });
    let missing: Vec<_> = missing.collect();
    ensure!(missing.is_empty(), "{}", missing.join("\n"));
    Ok(())
}

fn play(cluster: &Cluster, project: &mut Project, steps: &[Step]) -> anyhow::Result<()> {
    for host in 1..=COMPOSE_HOST {
        let disk = project.data_disk();
        cluster.rig()?.on(host, &["mkdir", "-p", &disk])?;
    }
    let theirs = Deployment::new(cluster, Orchestrator::DockerCompose, &project.name)?;
    let ours = Deployment::new(cluster, Orchestrator::Swarmd, &project.name)?;
    // The first update is the first deploy.
    for (round, &step) in [Step::Update(0)].iter().chain(steps).enumerate() {
        project.edit(step);
        let [theirs, ours] = [&theirs, &ours].map(|side| {
            let applied = side.apply(project, step);
            let read = applied.and_then(|()| side.write_and_read(project, round));
            read.with_context(|| format!("{:?}, round {round}", side.orchestrator))
        });
        ensure_nothing_is_lost(&theirs?, &ours?).with_context(|| format!("round {round}"))?;
    }
    // The hosts share the test's files, which real machines would not.
    let source = std::fs::read_dir(ours.dir.join("variable"))?;
    ensure!(source.count() == 1, "a task wrote to the deploying machine");
    Ok(())
}

fn compare(seed: u64) -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(COMPOSE_HOST)? else {
        return Ok(());
    };
    cluster.form(1, NODES - 1)?;
    for host in 1..=COMPOSE_HOST {
        cluster.rig()?.engine(host)?.ok(&format!(
            "docker create --name base {IMAGE}; \
             docker commit --change 'VOLUME {IMAGE_VOLUME}' base {IMAGE_WITH_VOLUME}; \
             docker rm base"
        ))?;
    }
    let (mut project, steps) = project::generate(seed);
    let shown = format!("seed {seed}, steps {steps:?}, file:\n{}", project.yaml()?);
    play(&cluster, &mut project, &steps).context(shown)
}

/// Set `DATA_SEEDS` to a list such as `7,8` to try other projects.
#[test]
#[ignore = "soak: plays ten steps on four hosts for each seed"]
fn tasks_can_read_all_that_containers_of_docker_compose_can() -> anyhow::Result<()> {
    let seeds = std::env::var("DATA_SEEDS").unwrap_or_else(|_| "1,2,3".to_owned());
    seeds.split(',').try_for_each(|seed| compare(seed.parse()?))
}
