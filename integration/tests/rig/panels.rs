//! Replays the requests of Portainer, Dokploy and CapRover against dockerd's swarm mode and against
//! swarmd, on the same two hosts. Both must run the same containers afterwards.
//!
//! The sequences were written from the panels' source code. No panel runs here.

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Docker, Engine, rig_with_or_skip, wait_for};
use serde_json::{Value, json};

use crate::support::SOON;

const REGISTRY_CONFIG: &str = "{version: 0.1, storage: {inmemory: {}}, http: {addr: ':5000'}}";

const CREATE: &str = "docker service create -d --no-resolve-image --stop-signal KILL";

/// A panel's connections to a swarm of two nodes.
struct Panel {
    manager: Docker,
    worker: Docker,
    /// The application's image, without a digest.
    image: String,
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_requests_of_panels_have_the_same_effect_as_in_swarm_mode() -> Result<()> {
    let Some(rig) = rig_with_or_skip(&[Engine::Docker28, Engine::Docker28])? else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig(rig)?;
    let registry = start_registry(&cluster)?;
    let rig = cluster.rig()?;

    let image = format!("{registry}/reference");
    let reference = Panel { manager: rig.engine(1)?, worker: rig.engine(2)?, image };
    reference.manager.ok(&format!("docker swarm init --advertise-addr {}", rig.address(1)))?;
    let join = reference.manager.ok("docker swarm join-token worker | grep 'swarm join'")?;
    reference.worker.ok(&join)?;
    let expected = reference.replay().context("dockerd")?;
    for engine in [&reference.worker, &reference.manager] {
        engine.ok("docker swarm leave --force")?;
        engine
            .eventually("docker ps -aq | xargs -r docker rm -f; docker volume prune -f >&2", "")?;
    }

    cluster.form(1, 1)?;
    let image = format!("{registry}/app");
    let panel = Panel { manager: cluster.docker(0), worker: cluster.docker(1), image };
    assert_eq!(panel.replay().context("swarmd")?, expected);

    // dockerd shows no logs of a task that is not healthy yet, so this is not compared.
    panel.manager.prints("docker service logs --details slow | cut -d'|' -f2", "TIER=a hello")?;
    check_that_only_updates_change_the_image(&cluster, &panel)?;
    check_that_a_prune_keeps_the_claim(&panel)?;

    // A node that is told to pull before every task does so.
    cluster.stop(1)?;
    cluster.start(1, &["run", "--pull", "always"])?;
    cluster.ready(1)?;
    panel.publish(7)?;
    assert_eq!(panel.update("always", |_| {})?, "always 5, always 7");
    Ok(())
}

fn start_registry(cluster: &Cluster) -> Result<String> {
    let rig = cluster.rig()?;
    let registry = format!("{}:5000", rig.address(1));
    for host in [1, 2] {
        rig.kill_engine(host)?;
        rig.start_engine_with(host, &format!("--insecure-registry {registry}"))?;
    }

    let config = cluster.dir().join("registry.yml");
    std::fs::write(&config, REGISTRY_CONFIG)?;
    let serve = format!("setsid -f docker-registry serve {} >/dev/null 2>&1", config.display());
    rig.on(1, &["sh", "-c", &serve])?;

    let url = format!("http://{registry}/v2/");
    wait_for("the registry", SOON, || rig.on(1, &["busybox", "wget", "-qO-", &url]).map(Some))?;
    Ok(registry)
}

impl Panel {
    /// Runs all sequences, and returns what was observed after each step.
    fn replay(&self) -> Result<Vec<String>> {
        Ok([self.redeploy()?, self.reset_database()?, self.look_around()?, self.attach()?].concat())
    }

    fn build(&self, node: &Docker, release: u32) -> Result<()> {
        node.ok(&format!(
            "base=$(docker create busybox true)
             docker commit -c 'ENV RELEASE={release}' $base {}; docker rm $base",
            self.image
        ))
        .map(drop)
    }

    fn publish(&self, release: u32) -> Result<()> {
        self.build(&self.manager, release)?;
        self.manager.ok(&format!("docker push {}", self.image)).map(drop)
    }

    /// Returns the release on each node, once all containers have the variable `STEP=step`.
    fn releases(&self, step: &str) -> Result<String> {
        let script = "docker exec $(docker ps -qf name=app) sh -c 'echo $STEP $RELEASE'";
        wait_for(step, 2 * SOON, || {
            let found = [self.manager.ok(script)?, self.worker.ok(script)?];
            ensure!(found.iter().all(|line| line.starts_with(step)), "{found:?}");
            Ok(Some(found.join(", ")))
        })
    }

    /// Reads the service, edits its task template and sends it back.
    /// Returns whether the update is accepted, and the answer.
    fn send_update(&self, step: &str, edit: &impl Fn(&mut Value)) -> Result<(bool, Value)> {
        let mut service = self.manager.http("GET /services/app", "")?.1;
        let template = &mut service["Spec"]["TaskTemplate"];
        template["ContainerSpec"]["Env"] = json!([format!("STEP={step}")]);
        edit(template);

        let request = format!("POST /services/app/update?version={}", service["Version"]["Index"]);
        let (status, answer) = self.manager.http(&request, &service["Spec"].to_string())?;
        Ok((status == 200, answer))
    }

    fn update(&self, step: &str, edit: impl Fn(&mut Value)) -> Result<String> {
        wait_for("the update to be accepted", SOON, || {
            let (is_accepted, answer) = self.send_update(step, &edit)?;
            ensure!(is_accepted, "{answer}");
            Ok(Some(()))
        })?;
        self.releases(step)
    }

    fn redeploy(&self) -> Result<Vec<String>> {
        let image = &self.image;
        self.publish(1)?;
        self.manager.ok(&format!(
            "{CREATE} --name app --mode global --update-parallelism 0 --restart-delay 1s \
             -e STEP=created {image} sleep 900"
        ))?;
        let mut seen = vec![self.releases("created")?];

        // Dokploy pushes the same tag again.
        self.publish(2)?;
        seen.push(self.update("forced", force)?);
        let shown = "docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' app";
        seen.push(self.manager.ok(shown)?.replace(image, "IMAGE"));

        // Portainer removes the digest that the Docker CLI has added.
        self.manager
            .ok(&format!("docker service update -d --env-add STEP=pinned --image {image} app"))?;
        seen.push(self.releases("pinned")?);
        self.publish(3)?;
        seen.push(self.update("pulled", |template| {
            template["ContainerSpec"]["Image"] = format!("{image}:latest").into();
            force(template);
        })?);
        Ok(seen)
    }

    /// CapRover deletes an application with its volume, and installs it again.
    fn reset_database(&self) -> Result<Vec<String>> {
        let mut seen = Vec::new();
        for _ in 0..2 {
            self.create_database()?;
            seen.push(self.read_and_remove_database()?);
            self.worker.eventually("docker volume rm data", "data")?;
        }
        Ok(seen)
    }

    fn create_database(&self) -> Result<String> {
        self.manager.ok(&format!(
            "{CREATE} --name db --constraint node.role==worker --mount src=data,dst=/data {} \
             sh -c 'echo start >>/data/log; exec sleep 900'",
            self.image
        ))
    }

    fn read_and_remove_database(&self) -> Result<String> {
        let state = "docker service ps --format '{{.CurrentState}}' db | cut -d' ' -f1";
        self.manager.eventually(state, "Running")?;
        let log = self.worker.ok("docker exec $(docker ps -qf name=^db) cat /data/log")?;
        self.manager.ok("docker service rm db")?;
        Ok(log)
    }

    /// Finds the container and the addresses of a published task that is not yet healthy.
    fn look_around(&self) -> Result<Vec<String>> {
        let manager = &self.manager;
        manager.ok(&format!(
            "docker run -d --name plain busybox sleep 900
             {CREATE} --name slow -p 8085:80 --constraint node.role==manager -e TIER=a \
             --log-driver json-file --log-opt env=TIER --health-cmd false --health-start-period 1h \
             {} sh -c 'echo hello; exec sleep 900'",
            self.image
        ))?;
        let task = "docker inspect --type task $(docker service ps -q slow) -f";
        let container = format!("$({task} '{{{{.Status.ContainerStatus.ContainerID}}}}')");
        manager.eventually(&format!("docker exec {container} echo found"), "found")?;

        [
            &format!("{task} '{{{{.Status.State}}}}'"),
            &format!(
                "{task} '{{{{range .NetworksAttachments}}}}{{{{.Network.Spec.Name}}}}{{{{end}}}}'"
            ),
            "docker service inspect -f '{{len .Endpoint.VirtualIPs}}' slow",
            "docker ps -n 1 -f is-task=false --format '{{.Names}}'",
            "docker ps -f is-task=true --format '{{.Names}}' | cut -d. -f1",
        ]
        .into_iter()
        .map(|script| manager.ok(script))
        .collect()
    }

    /// Creates networks, and connects a container such as the panel's own proxy.
    fn attach(&self) -> Result<Vec<String>> {
        let manager = &self.manager;
        manager.refuses(
            "docker network create proxy; docker network create -d overlay proxy",
            "network with name proxy already exists",
        )?;
        manager.ok("docker network rm proxy
             docker network create -d overlay --attachable --ipam-opt a=b proxy
             docker create --name tool --network proxy busybox sleep 900
             docker network connect --alias other proxy tool; docker start tool")?;
        manager.refuses("docker network connect proxy tool", "is already attached to network")?;

        let seen = vec![
            manager.ok(
                "docker inspect -f '{{index .NetworkSettings.Networks.proxy.Aliases 0}}' tool",
            )?,
            manager.ok("docker network inspect -f '{{.IPAM.Options}}' proxy")?,
        ];
        manager.ok("docker rm -f tool")?;
        Ok(seen)
    }
}

fn force(template: &mut Value) {
    template["ForceUpdate"] = (template["ForceUpdate"].as_u64().unwrap_or(0) + 1).into();
}

/// Here swarmd differs on purpose: dockerd pulls before every task.
fn check_that_only_updates_change_the_image(cluster: &Cluster, panel: &Panel) -> Result<()> {
    let rig = cluster.rig()?;
    panel.publish(4)?;
    panel.worker.ok("docker kill $(docker ps -qf name=app)")?;
    assert_eq!(panel.releases("pulled")?, "pulled 3, pulled 3");
    assert_eq!(panel.update("edited", |_| {})?, "edited 3, edited 3");

    assert_eq!(panel.update("newer", force)?, "newer 4, newer 4");
    panel.manager.ok("docker service rollback -d app")?;
    assert_eq!(panel.releases("edited")?, "edited 3, edited 3");
    panel.update("again", force)?;

    // Without the registry, a forced update could bring no newer image.
    let block = |host: usize, action: &str| {
        let rule = "OUTPUT -p tcp --dport 5000 -j REJECT --reject-with tcp-reset";
        rig.on(host, &["sh", "-c", &format!("iptables {action} {rule}")])
    };
    block(1, "-I")?;
    block(2, "-I")?;
    let refusal = panel.send_update("offline", &force)?.1.to_string();
    assert!(refusal.contains("cannot look up image"), "{refusal}");
    assert_eq!(panel.releases("again")?, "again 4, again 4");

    // A node that cannot pull uses its own copy.
    block(1, "-D")?;
    panel.publish(5)?;
    panel.build(&panel.worker, 6)?;
    assert_eq!(panel.update("local", force)?, "local 5, local 6");
    block(2, "-D").map(drop)
}

fn check_that_a_prune_keeps_the_claim(panel: &Panel) -> Result<()> {
    panel.create_database()?;
    panel.read_and_remove_database()?;
    let prune = "DOCKER_API_VERSION=1.41 docker volume prune -f >&2; docker volume ls -q";
    panel.worker.eventually(prune, "")?;

    panel.create_database()?;
    panel.manager.eventually("docker service ps --no-trunc db | grep -c 'does not exist'", "1")
}
