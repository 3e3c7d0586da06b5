//! A colleague or a pipeline gets a working token in one command, and no daemon restarts.

use std::net::{SocketAddr, TcpListener, TcpStream};

use anyhow::{Context, Result};
use integration::{Cluster, Output, Problems, Role, expect_problems};
use tokio::net::TcpSocket;

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::support::{SOON, reserve_port};

const GUIDE: &str = include_str!("../../../docs/guides/staging.md");

const SHOP: &str = r#"
services:
  web:
    image: busybox
    environment: {VERSION: "${VERSION:-1}"}
    ports: ["8080:80"]
    volumes: ["data:/data"]
    secrets: [key]
    deploy: {update_config: {monitor: 1ms}}
  # Simulated nodes run no task with a route.
  site:
    image: nginx
    environment: {VERSION: "${VERSION:-1}"}
    x-routes: ["shop.example.com:80", "www.example.com:80"]
    deploy: {replicas: 0, update_config: {monitor: 1ms}}
volumes: {data: {}}
secrets: {key: {content: word}}
"#;

/// Returns the shell block of the guide that contains a text.
fn from_guide(text: &str) -> Result<&'static str> {
    let blocks = GUIDE.split("```sh\n").skip(1);
    let mut blocks = blocks.filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(text)).context("no block")
}

/// One manager without a port for users, on which an admin has deployed `shop`.
struct Office {
    cluster: Cluster,
    address: SocketAddr,
    _reserved: TcpSocket,
}

impl Office {
    fn new(project: &str) -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, 0)?;
        std::fs::write(cluster.dir().join("compose.yaml"), project)?;
        let reserved = reserve_port()?;
        let office = Self { cluster, address: reserved.local_addr()?, _reserved: reserved };
        office.admin("swarmctl compose -p shop up -d --wait-timeout 40")?.ok()?;
        Ok(office)
    }

    fn sh(&self, variable: &str, script: &str) -> Result<Output> {
        let command = self.cluster.ctl_command(0, &[]);
        let (program, dir) = (command.get_program().display(), self.cluster.dir().display());
        self.cluster.docker(0).sh(&format!(
            "cd {dir}; export {variable}\nswarmctl() {{ {program} \"$@\"; }}\n{script}"
        ))
    }

    fn admin(&self, script: &str) -> Result<Output> {
        let socket = self.cluster.node(0).socket.display();
        self.sh(&format!("SWARM_SOCKET={socket}"), script)
    }

    fn open(&self) -> Result<Output> {
        let line = format!("cluster update --user-port {}", self.address);
        ctl(&self.cluster, &line)
    }

    /// Runs the guide's script for a pipeline.
    fn pipeline(&self, token: &str, version: u32) -> Result<Output> {
        let script = from_guide("up --dry-run")?;
        self.sh(
            &format!("SWARMCTL_TOKEN={} VERSION={version}", token.trim()),
            &script.replace("m1.example.com", &self.address.to_string()),
        )
    }
}

#[test]
fn the_pipeline_of_the_manual_deploys_a_stack_that_an_admin_has_deployed() -> Result<()> {
    let mut office = Office::new(SHOP)?;
    assert_has(office.open()?.err, &format!("https://{}", office.address));
    let added = office.admin(from_guide("user add ci")?)?;
    assert_has(&added.err, "host www.example.com, port 8080");
    assert!(!added.err.contains("warning"), "{}", added.err);
    let token = added.ok()?;
    let job = office.pipeline(&token, 2)?;
    assert_has(&job.err, "https://shop.example.com");
    assert_has(job.ok()?, "~ environment.VERSION: (hidden)\n");
    assert_has(ctl(&office.cluster, "service inspect shop_web")?.ok()?, "VERSION=2");

    office.cluster.stop(0)?;
    office.cluster.resume(0)?;
    let (cluster, address) = (&office.cluster, office.address);
    cluster.wait("the port", SOON, |_| Ok(TcpStream::connect(address).ok()))?;
    let broken = SHOP.replace("busybox", "busybox\n    labels: [sim.fail-start=true]");
    std::fs::write(cluster.dir().join("compose.yaml"), broken)?;
    assert_has(office.pipeline(&token, 3)?.refused(1)?, "shop_web.1 on n1 ");
    Ok(())
}

#[test]
fn the_port_follows_the_setting_and_a_port_in_use_is_a_problem() -> Result<()> {
    expect_problems(&[Problems::Routes, Problems::Access]);
    let mut office = Office::new(SHOP)?;
    let address = office.address;
    ctl(&office.cluster, "cluster update --user-port off")?.ok()?;
    let line = "user add ci --role deployer --stack shop --token";
    let added = ctl(&office.cluster, line)?;
    // The suggested port would be open on all addresses, so the last flag replaces it.
    let own = format!("--user-port={address}");
    let open = advice("run `swarmctl cluster update --user-port 2376`").printed_in(&added.err)?;
    let (token, squatter) = (added.ok()?, TcpListener::bind(address)?);
    open.with(&[&own]).run(&mut office.cluster, 0)?;
    let problems = || ctl(&office.cluster, "alert ls --format {{.Kind}}")?.ok();
    assert_has(problems()?, "user-port-closed");
    drop(squatter);
    office.cluster.wait("the port to open", SOON, |_| {
        Ok((!problems()?.contains("user-port-closed")).then_some(()))
    })?;
    office.pipeline(&token, 2)?.ok()?;

    ctl(&office.cluster, "cluster update --user-port off")?.ok()?;
    let closed = |_: &Cluster| Ok(TcpStream::connect(address).err());
    office.cluster.wait("the port to close", SOON, closed)?;
    let whoami = format!("swarmctl --host https://{address} user whoami");
    let refused = office.sh(&format!("SWARMCTL_TOKEN={}", token.trim()), &whoami)?;
    let open = advice("`swarmctl cluster update --user-port {port}`");
    let open = open.printed_in(&refused.refused(1)?)?.with(&[&own]);
    open.run(&mut office.cluster, 0)?;

    // On loopback, a second manager has the same address. The first one reports its failure.
    office.cluster.join(0, Role::Manager, &[])?;
    office.cluster.wait("the second manager", SOON, |cluster| {
        let listed = ctl(cluster, "alert ls")?.ok()?;
        Ok(listed.find("manager n2 cannot serve users"))
    })?;
    for (line, code) in
        [("--user-port 0", 2), ("--user-port m1:2376", 2), ("--label-add swarmd.user-port=on", 1)]
    {
        let refused = ctl(&office.cluster, &format!("cluster update {line}"))?;
        assert_has(refused.refused(code)?, "expected a port such as 2376");
    }
    Ok(())
}

#[test]
fn a_stack_that_is_not_adopted_comes_with_the_command_that_hands_it_over() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    let mut office = Office::new(SHOP)?;
    office.open()?.ok()?;
    let line = "user add ci --role deployer --stack shop --no-adopt --token";
    let token = ctl(&office.cluster, line)?.ok()?;
    let later = ctl(&office.cluster, "user add bob --role deployer --stack shop")?;
    office.pipeline(&token, 2)?.refused(1)?;
    let grant = advice("run `swarmctl stack grant {name} {flags}`").printed_in(&later.err)?;
    assert_eq!(later.ok()?, "bob\n");
    grant.run(&mut office.cluster, 0)?;
    office.pipeline(&token, 2)?.ok().map(drop)
}

#[test]
fn a_stack_with_a_privileged_service_is_not_handed_over() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    let proxy = "services:\n  proxy: {image: a, cap_add: [NET_ADMIN], volumes: ['data:/data'], \
                 deploy: {update_config: {monitor: 1ms}}}";
    let office = Office::new(&SHOP.replace("services:", proxy))?;
    let added = ctl(&office.cluster, "user add ci --role deployer --stack shop")?;
    assert_has(&added.err, "shop_proxy has settings that are for admins");
    assert_has(&added.err, "hint: remove those settings first");
    assert_eq!(ctl(&office.cluster, "stack grant shop")?.ok()?, "");
    Ok(())
}

#[test]
fn a_shared_host_and_the_catch_all_host_are_not_granted() -> Result<()> {
    expect_problems(&[Problems::Routes, Problems::Tasks]);
    let office = Office::new(&SHOP.replace("x-routes: [", "x-routes: ['host=*,port=80', "))?;
    let other = "service create -d --name admin --route www.example.com/admin:80 a";
    ctl(&office.cluster, other)?.ok()?;
    let added = ctl(&office.cluster, "user add ci --role deployer --stack shop")?;
    assert_has(&added.err, "\"admin\" has a route for host www.example.com");
    let grants = ctl(&office.cluster, "stack grant shop")?.ok()?;
    assert_has(&grants, "host shop.example.com\nport 8080\n");
    assert!(!grants.contains("www") && !grants.contains("admin") && !grants.contains('*'));

    // A host that is refused adds no user.
    let line = "user add eve --role deployer --stack blog --host shop.example.com";
    assert_has(ctl(&office.cluster, line)?.refused(1)?, "overlaps a host");
    assert_eq!(ctl(&office.cluster, "user ls -q")?.ok()?, "ci\n");
    Ok(())
}
