//! The compose files in `docs/recipes`, with Debian's programs, through maintenance and failures.
//!
//! A client on each node writes unique keys all the time, and records the acknowledged ones in a
//! file outside the hosts. After every step, the database must have those keys and take new ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Role, TaskRow, program_or_skip};

use crate::support::empty_cluster;

const MEMBERS: usize = 3;
/// One host is the spare.
const HOSTS: usize = MEMBERS + 1;
const PASSWORD: &str = "secret";
const PATIENCE: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_secs(1);

struct Recipe {
    name: &'static str,
    image: &'static str,
    sets: &'static [&'static str],
    /// Defines the shell functions `put KEY`, `keys` and `can_fail_over`.
    client: &'static str,
    /// Whether even a write that is acknowledged during a failover must survive.
    is_synchronous: bool,
}

const PATRONI: Recipe = Recipe {
    name: "patroni",
    image: "patroni",
    sets: &["app_etcd", "app_db"],
    // A warning says that a commit has not reached the synchronous standby.
    client: r#"
        sql() { timeout -s KILL 20 /usr/lib/postgresql/15/bin/psql -qAtc "$1" "host=db-1,db-2,db-3 \
            user=postgres password=$PASSWORD target_session_attrs=read-write connect_timeout=3"; }
        put() { out=$(sql "create table if not exists t (k text);
            insert into t values ('$1')" 2>&1) && [[ $out != *WARNING* ]] ||
            { echo "$out"; false; }; }
        keys() { sql "select k from t"; }
        can_fail_over() { curl -fsS -m 10 db-1:8008/cluster | grep sync_standby; }"#,
    is_synchronous: true,
};

const GALERA: Recipe = Recipe {
    name: "galera",
    image: "galera",
    sets: &["app_db"],
    client: r#"
        sql() { timeout -s KILL 20 mariadb --connect-timeout=3 \
            -h db -u app -p$PASSWORD -Ne "$1" app; }
        put() { sql "insert into t values ('$1')" ||
            { sql "create table if not exists t (k char(64) primary key)"; false; }; }
        keys() { sql "set wsrep_sync_wait=1; select k from t"; }
        can_fail_over() { sql "show status like 'wsrep_cluster_size'" | grep -w 3; }"#,
    is_synchronous: true,
};

const REDIS: Recipe = Recipe {
    name: "redis",
    image: "redis-sentinel",
    sets: &["app_redis", "app_sentinel"],
    client: r#"
        cli() { REDISCLI_AUTH=$PASSWORD timeout 5 redis-cli -e "$@"; }
        primary() { cli -h sentinel -p 26379 sentinel get-master-addr-by-name main | head -1; }
        put() { cli -h "$(primary)" sadd t $1; }
        keys() { cli -h "$(primary)" smembers t; }
        can_fail_over() { cli -h sentinel -p 26379 sentinel ckquorum main | grep 'OK 3'; }"#,
    is_synchronous: false,
};

#[test]
#[ignore = "soak: takes a database through maintenance and power cuts"]
fn patroni_loses_no_write() -> Result<()> {
    exercise(&PATRONI)
}

#[test]
#[ignore = "soak: takes a database through maintenance and power cuts"]
fn galera_loses_no_write() -> Result<()> {
    exercise(&GALERA)
}

#[test]
#[ignore = "soak: takes a database through maintenance and power cuts"]
fn redis_loses_only_writes_during_a_failover() -> Result<()> {
    exercise(&REDIS)
}

fn exercise(recipe: &'static Recipe) -> Result<()> {
    let Some(mut site) = Site::start(recipe)? else {
        return Ok(());
    };

    site.step("the first deploy", Site::deploy)?;
    site.step("an update", |site| site.run_watched(&mut site.up("2")))?;
    site.step("a rollback", |site| site.run_watched(&mut site.command("compose -p app rollback")))?;
    site.step("two drains", |site| site.drain_two())?;
    site.step("reboots in turn", |site| site.cluster.reboot_all(0).map(drop))?;
    for node in 0..MEMBERS {
        site.step("a power cut", |site| {
            site.lose(node)?;
            site.cluster.power_on(node)
        })?;
    }
    site.step("a power cut of all machines", Site::cut_all)?;
    site.step("the replacement of a machine", Site::replace_first_member)
}

struct Site {
    cluster: Cluster,
    recipe: &'static Recipe,
    file: PathBuf,
    /// The root file system of the recipe's image.
    archive: String,
    /// A manager that is up.
    via: usize,
    /// The keys that the database had after the previous step.
    stored: BTreeSet<String>,
}

impl Site {
    fn start(recipe: &'static Recipe) -> Result<Option<Self>> {
        if program_or_skip("mmdebstrap")?.is_none() {
            return Ok(None);
        }

        // The hosts reach no registry, so the packages of the Dockerfile are installed here.
        let sources = Path::new(env!("CARGO_MANIFEST_DIR"));
        let file = sources.join(format!("../docs/recipes/{}.yaml", recipe.name));
        let text = fs::read_to_string(&file)?;
        let install = text.lines().find_map(|line| line.split_once("--no-install-recommends "));
        let (_, packages) = install.context("the recipe installs no packages")?;
        let archive =
            succeed(Command::new(sources.join("tests/rig/debian-root.sh")).arg(packages))?;

        let Some(mut cluster) = empty_cluster(HOSTS)? else {
            return Ok(None);
        };
        cluster.form(MEMBERS, 0)?;
        Ok(Some(Self { cluster, recipe, file, archive, via: 0, stored: BTreeSet::new() }))
    }

    fn command(&self, line: &str) -> Command {
        self.cluster.ctl_command(self.via, &line.split(' ').collect::<Vec<_>>())
    }

    fn swarmctl(&self, line: &str) -> Result<String> {
        succeed(&mut self.command(line))
    }

    fn up(&self, tag: &str) -> Command {
        let mut up = self.command("compose -p app -f");
        up.arg(&self.file).args(["up", "-d", "--no-build", "--pull=never", "--wait-timeout=15m"]);
        up.env("TAG", tag).env("DB_PASSWORD", PASSWORD);
        up
    }

    /// Gives all hosts the image with the tags 1 and 2.
    fn import_images(&self) -> Result<()> {
        let script = r#"docker import "$0" "$1:1" && docker tag "$1:1" "$1:2""#;
        let mut imports = Vec::new();
        for host in 1..=HOSTS {
            let socket = self.cluster.rig()?.engine(host)?.0;
            let mut import = Command::new("sh");
            import.args(["-c", script, &self.archive, self.recipe.image]);
            import.env("DOCKER_HOST", format!("unix://{}", socket.display()));
            imports.push(import.spawn()?);
        }

        for mut import in imports {
            ensure!(import.wait()?.success(), "cannot import {}", self.archive);
        }
        Ok(())
    }

    fn deploy(&mut self) -> Result<()> {
        self.import_images()?;
        succeed(&mut self.up("1"))?;

        let dir = self.cluster.dir().join("client");
        fs::create_dir(&dir)?;
        fs::write(dir.join("acknowledged"), "")?;
        fs::write(dir.join("functions"), format!("PASSWORD={PASSWORD}{}\n", self.recipe.client))?;

        // A reboot refuses to move a task away from a host path, and global tasks do not move.
        let create = format!(
            "service create --name client --mode global --network app_default --no-resolve-image \
             --stop-signal KILL --mount type=bind,src={},dst=/client {}:1 bash -c",
            dir.display(),
            self.recipe.image
        );
        let writer = ". /client/functions; for n in {1..20000}; do \
                      put $HOSTNAME-$n && echo $HOSTNAME-$n >>/client/acknowledged; \
                      sleep 1; done";
        succeed(self.command(&create).arg(writer)).map(drop)
    }

    /// Takes a step, waits until every set is whole, and compares the keys.
    fn step(&mut self, name: &str, act: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let result = act(self).and_then(|()| self.verify());
        if result.is_err() {
            self.explain_failure();
        }

        let lost = result.with_context(|| format!("{} after {name}", self.recipe.name))?;
        let keys = self.stored.len();
        let seconds = began.elapsed().as_secs();
        println!("{} after {name}: {keys} keys, {lost} lost, {seconds} s", self.recipe.name);
        Ok(())
    }

    fn explain_failure(&self) {
        let show = |line: &str| {
            let args: Vec<_> = line.split(' ').collect();
            match self.cluster.ctl(self.via, &args) {
                Ok(shown) => println!("== {line}\n{}{}", shown.out, shown.err),
                Err(error) => println!("== {line}\n{error:#}"),
            }
        };

        for line in ["node ls", "node reboot --status", "volume ls", "alert ls"] {
            show(line);
        }
        for set in self.recipe.sets {
            show(&format!("service ps --no-trunc {set}"));
            show(&format!("service logs --timestamps --tail 80 {set}"));
        }
        show("service ps --no-trunc client");
        show("service logs --timestamps --tail 10 client");
    }

    /// Calls a shell function of the client until it succeeds, and returns its output.
    fn ask_client(&self, function: &str) -> Result<String> {
        let script = format!(". /client/functions; {function}");
        let exec = ["exec", "client", "bash", "-c", &script];
        self.wait(function, || self.cluster.ctl_ok(self.via, &exec).map(Some))
    }

    /// Returns how many acknowledged keys are missing, if the recipe may lose those.
    fn verify(&mut self) -> Result<usize> {
        let is_healthy = |task: &TaskRow| task.is_running() && task.error.is_empty();
        self.wait_for_writes()?;
        self.wait("whole sets", || Ok((self.fewest(is_healthy)? == MEMBERS).then_some(())))?;
        // Members can be healthy before the program has chosen a successor for its primary.
        self.ask_client("can_fail_over")?;

        let acknowledged = self.acknowledged()?;
        let listed = self.ask_client("keys")?;
        let stored: BTreeSet<_> = listed.lines().map(str::to_owned).collect();

        let required = if self.recipe.is_synchronous { &acknowledged } else { &self.stored };
        let missing: Vec<_> = required.difference(&stored).collect();
        ensure!(missing.is_empty(), "these keys are lost: {missing:?}");

        // Asynchronous replication gets some time for what was just read.
        self.wait_for_writes()?;
        self.stored = stored;
        Ok(acknowledged.difference(&self.stored).count())
    }

    fn acknowledged(&self) -> Result<BTreeSet<String>> {
        let text = fs::read_to_string(self.cluster.dir().join("client/acknowledged"))?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    fn wait_for_writes(&self) -> Result<()> {
        let goal = self.acknowledged()?.len() + 5;
        self.wait("new writes", || Ok((self.acknowledged()?.len() >= goal).then_some(())))
    }

    fn wait<T>(&self, what: &str, mut probe: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        self.cluster.wait(what, PATIENCE, |_| {
            sleep(POLL);
            probe()
        })
    }

    /// Returns the lowest number of matching tasks that any set has.
    fn fewest(&self, matches: impl Fn(&TaskRow) -> bool) -> Result<usize> {
        let mut fewest = MEMBERS;
        for set in self.recipe.sets {
            let tasks = self.cluster.list_tasks(self.via, set)?;
            fewest = fewest.min(tasks.iter().filter(|task| matches(task)).count());
        }
        Ok(fewest)
    }

    /// Runs a command, during which no set may be without two of its members.
    fn run_watched(&self, command: &mut Command) -> Result<()> {
        let mut child = command.spawn()?;
        let mut fewest = MEMBERS;
        let ended = self.wait("the command", || {
            fewest = fewest.min(self.fewest(TaskRow::is_running)?);
            Ok(child.try_wait()?)
        });
        child.kill()?;
        child.wait()?;

        ensure!(ended?.success(), "{command:?} has failed");
        ensure!(fewest >= MEMBERS - 1, "only {fewest} members ran");
        Ok(())
    }

    fn drain_two(&self) -> Result<()> {
        self.run_watched(&mut self.command("node drain n3"))?;
        let second = self.cluster.ctl(self.via, &["node", "drain", "--timeout=5s", "n2"])?;
        ensure!(second.code == 3 && second.err.contains("node n3 is drained"), "{}", second.err);
        self.wait_for_writes()?;

        self.swarmctl("node update --availability active n3")?;
        self.run_watched(&mut self.command("node drain n2"))?;
        self.swarmctl("node update --availability active n2").map(drop)
    }

    /// Cuts the power of a node, and waits until the database works without it.
    fn lose(&mut self, node: usize) -> Result<()> {
        self.cluster.cut_power(node)?;
        self.via = (node + 1) % MEMBERS;
        self.wait("the node to be down", || {
            Ok((self.cluster.row(self.via, node)?.status == "Down").then_some(()))
        })?;
        self.wait_for_writes()
    }

    fn cut_all(&mut self) -> Result<()> {
        let rig = self.cluster.rig()?;
        std::thread::scope(|scope| {
            let cuts = [1, 2, 3].map(|host| scope.spawn(move || rig.cut_power(host)));
            cuts.into_iter()
                .try_for_each(|cut| cut.join().ok().context("the power cut panicked")?)
        })?;

        // No manager is ready before a second one has started.
        for node in 0..MEMBERS {
            self.cluster.ended(node, PATIENCE)?;
            self.cluster.rig()?.boot(node + 1)?;
            self.cluster.start(node, &["run"])?;
        }
        (0..MEMBERS).try_for_each(|node| self.cluster.ready(node).map(drop))
    }

    /// Replaces the machine of member 1, which is the one that could start a second cluster.
    fn replace_first_member(&mut self) -> Result<()> {
        let tasks = self.cluster.list_tasks(self.via, self.recipe.sets[0])?;
        let first = tasks.iter().find(|task| task.is_running() && task.name.ends_with(".1"));
        let name = &first.context("member 1 does not run")?.node;
        self.lose(self.cluster.index_of(name)?)?;

        self.cluster.join(self.via, Role::Worker, &[])?;
        let recover = format!("node recover --yes --allow-empty {name}");
        self.wait("the recovery", || self.swarmctl(&recover).map(Some)).map(drop)
    }
}

/// Runs a command without the usual time limit, and returns its output.
fn succeed(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {out}{err}");
    Ok(out.trim().to_owned())
}
