//! Generated histories of a database without any `x-` key, which every client deploys.
//!
//! The test writes rows as files into each container that runs, also during an outage. The rules:
//!
//! - Every container that runs has every row that was ever acknowledged.
//! - After each step, the service runs again. A command may be refused, but never gets `--accept`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail};
use integration::{Cluster, Output, Rig, wait_for};
use serde_json::{Value, json};

use crate::generator::draw;
use crate::script::{Harm, Player, explore, require};
use crate::seeds;
use crate::site::{MANAGER, SOON};

const SERVICE: &str = "shop_db";

/// The hosts that run tasks. The manager is host 1.
const WORKERS: [usize; 2] = [2, 3];

/// The data directory in the container, and the one of each host that a bind mount names.
const DATA: &str = "/data";
const HOST_PATH: &str = "/srv/db";

/// How long an outage continues after its node is down. A replacement would start in that time.
const REPLACEMENT_TIME: Duration = Duration::from_secs(8);

const CLIENTS: [&str; 4] = ["up", "stack", "service", "api"];
const STORAGES: [&str; 3] = ["volume", "path", "image"];

const STEPS: &[&str] = &[
    "upgrade up|stack|service|api",
    "upgrade up|stack|service|api ; outage",
    "scale 2 ; scale 1",
    "scale 2 ; outage",
    "scale 0 ; scale 1",
    "drain",
    "remove ; create up|stack|service|api",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Storage {
    NamedVolume,
    HostPath,
    /// Only the image declares the volume.
    ImageVolume,
}

struct Database {
    cluster: Cluster,
    storage: Storage,
    /// The number in the tag of the newest image.
    version: u32,
    /// `None` while there is no service.
    replicas: Option<usize>,
    rows: BTreeSet<String>,
}

/// A container that runs.
struct Server {
    host: usize,
    name: String,
}

impl Player for Database {
    fn perform(&mut self, words: &[&str]) -> Result<()> {
        match (words, self.replicas) {
            (["store", storage], None) if self.rows.is_empty() => self.choose_storage(storage)?,
            (["create", client], None) => self.create(client)?,
            (["upgrade", client], Some(1..)) => self.upgrade(client)?,
            (["scale", count], Some(_)) => self.scale(count.parse()?)?,
            (["outage"], Some(1..)) => self.interrupt_connection()?,
            (["drain"], Some(1..)) => self.drain()?,
            (["remove"], Some(_)) => self.remove()?,
            (
                ["store" | "create" | "upgrade" | "scale", _] | ["outage" | "drain" | "remove"],
                _,
            ) => {}
            _ => bail!("there is no such step"),
        }

        self.settle()?;
        self.check_and_write()
    }
}

// === impl Database: steps ===

impl Database {
    fn start() -> Result<Self> {
        let mut cluster = Cluster::on_rig(Rig::up(1 + WORKERS.len())?)?;
        cluster.form(1, WORKERS.len())?;
        for host in WORKERS {
            let create = ["create", "--name=base", "--network=none", "busybox:latest"];
            cluster.rig()?.docker(host, &create)?.ok()?;
            cluster.rig()?.on(host, &["mkdir", HOST_PATH])?;
        }

        let storage = Storage::NamedVolume;
        let database = Self { cluster, storage, version: 0, replicas: None, rows: BTreeSet::new() };
        database.ctl("node update --availability=drain n1")?.ok()?;
        Ok(database)
    }

    fn choose_storage(&mut self, word: &str) -> Result<()> {
        self.storage = match word {
            "volume" => Storage::NamedVolume,
            "path" => Storage::HostPath,
            "image" => Storage::ImageVolume,
            _ => bail!("there is no storage {word}"),
        };
        Ok(())
    }

    fn create(&mut self, client: &str) -> Result<()> {
        self.build_next_image()?;
        let output = match client {
            "service" => self.create_with_swarmctl()?,
            "api" => self.call_engine("POST /services/create", &self.engine_spec())?,
            _ => self.deploy_file(client)?,
        };

        // Only a client that might not find the earlier rows has a reason to refuse.
        if self.rows.is_empty() || output.code == 0 {
            output.ok()?;
            self.replicas = Some(1);
        }
        Ok(())
    }

    fn upgrade(&mut self, client: &str) -> Result<()> {
        self.build_next_image()?;
        let image = self.image();
        let output = match client {
            "service" => self
                .ctl(&format!("service update -d --no-resolve-image --image={image} {SERVICE}"))?,
            "api" => self.update_through_engine()?,
            _ => self.deploy_file(client)?,
        };

        // A different client from the one that created the service may refuse to take it over.
        if output.code != 0 {
            self.version -= 1;
            require(output.code == 1, || format!("the upgrade has not ended: {}", output.err))?;
        }
        Ok(())
    }

    fn scale(&mut self, replicas: usize) -> Result<()> {
        // Several replicas each have their own volumes of the image, as in Docker.
        if self.storage == Storage::ImageVolume && replicas > 1 {
            return Ok(());
        }

        self.ctl(&format!("service scale -d {SERVICE}={replicas}"))?.ok()?;
        self.replicas = Some(replicas);
        Ok(())
    }

    /// Cuts the node of a container off from the manager, while clients continue to write.
    fn interrupt_connection(&mut self) -> Result<()> {
        let host = self.busy_host()?;
        self.cluster.rig()?.cut(1, host)?;
        self.wait_for_status(host, "Down")?;
        self.keep_writing()?;

        self.cluster.rig()?.heal()?;
        self.wait_for_status(host, "Ready")
    }

    fn drain(&mut self) -> Result<()> {
        let node = format!("n{}", self.busy_host()?);
        if self.ctl(&format!("node update --availability=drain {node}"))?.code == 0 {
            self.keep_writing()?;
        }
        self.ctl(&format!("node update --availability=active {node}"))?.ok().map(drop)
    }

    fn remove(&mut self) -> Result<()> {
        self.ctl(&format!("service rm {SERVICE}"))?.ok()?;
        self.replicas = None;
        Ok(())
    }
}

// === impl Database: the oracle ===

impl Database {
    /// Waits until the wanted number of containers run, and all have the newest image.
    fn settle(&self) -> Result<()> {
        let wanted = self.replicas.unwrap_or_default();
        let settled = wait_for("the containers", SOON, || {
            let servers = self.servers()?;
            let is_new =
                |server| self.exec(server, "echo $TAG").is_some_and(|tag| tag == self.image());
            Ok((servers.len() == wanted && servers.iter().all(is_new)).then_some(()))
        });

        settled.map_err(|error| {
            let tasks = self.cluster.list_tasks(MANAGER, SERVICE);
            Harm(format!("{error:#}: {tasks:?}")).into()
        })
    }

    /// Checks the rows of each container, and adds one. A container may stop meanwhile.
    fn check_and_write(&mut self) -> Result<()> {
        for server in self.servers()? {
            let Some(listing) = self.exec(&server, &format!("ls {DATA}")) else {
                continue;
            };
            let found: BTreeSet<&str> = listing.lines().collect();
            let lost: Vec<_> =
                self.rows.iter().filter(|row| !found.contains(row.as_str())).collect();
            require(lost.is_empty(), || format!("a task on n{} lacks {lost:?}", server.host))?;

            let row = format!("row-{}", self.rows.len());
            if self.exec(&server, &format!("echo paid > {DATA}/{row}")).is_some() {
                self.rows.insert(row);
            }
        }
        Ok(())
    }

    fn keep_writing(&mut self) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < REPLACEMENT_TIME {
            self.check_and_write()?;
            thread::sleep(Duration::from_secs(1));
        }
        Ok(())
    }

    fn servers(&self) -> Result<Vec<Server>> {
        let mut servers = Vec::new();
        for host in WORKERS {
            let names = self.cluster.rig()?.containers(host, SERVICE)?;
            servers.extend(names.into_iter().map(|name| Server { host, name }));
        }
        Ok(servers)
    }

    fn busy_host(&self) -> Result<usize> {
        Ok(self.servers()?.first().context("no container runs")?.host)
    }

    /// Runs a script through the host's own engine, which also works during an outage.
    fn exec(&self, server: &Server, script: &str) -> Option<String> {
        let args = ["exec", &server.name, "sh", "-c", script];
        let output = self.cluster.rig().ok()?.docker(server.host, &args).ok()?;
        Some(output.ok().ok()?.trim().to_owned())
    }

    fn wait_for_status(&self, host: usize, status: &str) -> Result<()> {
        self.cluster.wait(status, SOON, |cluster| {
            Ok((cluster.row(MANAGER, host - 1)?.status == status).then_some(()))
        })
    }
}

// === impl Database: clients ===

impl Database {
    fn image(&self) -> String {
        format!("store:{}", self.version)
    }

    fn build_next_image(&mut self) -> Result<()> {
        self.version += 1;
        let image = self.image();
        let variable = format!("--change=ENV TAG={image}");
        let volume = format!("--change=VOLUME {DATA}");

        let mut commit = vec!["commit", &variable, r#"--change=CMD ["sleep", "9999"]"#];
        if self.storage == Storage::ImageVolume {
            commit.push(&volume);
        }
        commit.extend(["base", &image]);
        for host in WORKERS {
            self.cluster.rig()?.docker(host, &commit)?.ok()?;
        }
        Ok(())
    }

    /// Returns the type and the source of the mount, as the cluster names them.
    fn mount(&self) -> Option<(&'static str, &'static str)> {
        match self.storage {
            Storage::NamedVolume => Some(("volume", "shop_data")),
            Storage::HostPath => Some(("bind", HOST_PATH)),
            Storage::ImageVolume => None,
        }
    }

    fn deploy_file(&self, client: &str) -> Result<Output> {
        let mounts = match self.storage {
            Storage::NamedVolume => vec![format!("data:{DATA}")],
            Storage::HostPath => vec![format!("{HOST_PATH}:{DATA}")],
            Storage::ImageVolume => Vec::new(),
        };
        let service = json!({
            "image": self.image(),
            "stop_signal": "SIGKILL",
            "volumes": mounts,
            "deploy": {"replicas": self.replicas.unwrap_or(1), "update_config": {"monitor": "1ms"}},
        });
        let file = json!({"services": {"db": service}, "volumes": {"data": {}}});
        let path = self.cluster.dir().join("compose.yaml");
        fs::write(&path, file.to_string())?;

        let path = path.display();
        match client {
            "up" => self.ctl(&format!("compose -p shop -f {path} up -d --pull never")),
            "stack" => self.ctl(&format!("stack deploy -c {path} --no-resolve-image shop")),
            _ => bail!("there is no client {client}"),
        }
    }

    fn create_with_swarmctl(&self) -> Result<Output> {
        let mut line = format!(
            "service create -d --no-resolve-image --stop-signal=SIGKILL --name={SERVICE} \
             --label=com.docker.stack.namespace=shop"
        );
        if let Some((kind, source)) = self.mount() {
            line += &format!(" --mount=type={kind},source={source},target={DATA}");
        }
        self.ctl(&format!("{line} {}", self.image()))
    }

    fn engine_spec(&self) -> Value {
        let mount = |(kind, source)| json!({"Type": kind, "Source": source, "Target": DATA});
        let mounts = Vec::from_iter(self.mount().map(mount));
        json!({
            "Name": SERVICE,
            "Labels": {"com.docker.stack.namespace": "shop"},
            "TaskTemplate": {
                "ContainerSpec": {"Image": self.image(), "StopSignal": "SIGKILL", "Mounts": mounts},
            },
        })
    }

    /// Changes the image as a panel does, which sends back the whole spec.
    fn update_through_engine(&self) -> Result<Output> {
        let engine = self.cluster.docker(MANAGER);
        let (_, mut service) = engine.http(&format!("GET /services/{SERVICE}"), "")?;
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = json!(self.image());

        let version = &service["Version"]["Index"];
        let request = format!("POST /services/{SERVICE}/update?version={version}");
        self.call_engine(&request, &service["Spec"])
    }

    fn call_engine(&self, request: &str, body: &Value) -> Result<Output> {
        let (status, answer) = self.cluster.docker(MANAGER).http(request, &body.to_string())?;
        println!("$ {request}\n{status} {answer}");
        Ok(Output { code: i32::from(status >= 300), out: String::new(), err: answer.to_string() })
    }

    fn ctl(&self, line: &str) -> Result<Output> {
        let output = self.cluster.ctl(MANAGER, &line.split(' ').collect::<Vec<_>>())?;
        print!("$ swarmctl {line}\n{}", output.err);
        Ok(output)
    }
}

/// Twelve consecutive seeds begin with each client and each kind of storage. The first outage
/// follows the first row at once.
fn history(seed: u64) -> String {
    let client = CLIENTS[seed as usize % CLIENTS.len()];
    let storage = STORAGES[seed as usize % STORAGES.len()];
    let start = format!("store {storage} ; create {client} ; outage ; upgrade {client}");
    draw(seed, &start, STEPS, 3)
}

#[test]
#[ignore = "soak: boots three hosts for each history"]
fn no_client_loses_an_acknowledged_row() -> Result<()> {
    if !test_skip::require(Rig::missing().is_none(), "needs a machine for the rig") {
        return Ok(());
    }
    explore(seeds("0..12")?.map(history), Database::start)
}
