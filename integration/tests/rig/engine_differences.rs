//! Tasks behave alike on engines whose defaults differ.

use anyhow::Result;
use integration::Engine::{Docker28Containerd, LikeDocker29, System};
use integration::{Cluster, Engine, rig_with_or_skip};

use crate::overlay::{SERVER, create, in_task};
use crate::support::{IMAGE, SOON};

const SLEEP: &str = "exec sleep 900";

/// Boots one host for each engine, without any node.
fn hosts(engines: &[Engine]) -> Result<Option<Cluster>> {
    rig_with_or_skip(engines)?.map(Cluster::on_rig).transpose()
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn internal_networks_have_names_and_no_way_out_on_every_engine() -> Result<()> {
    let Some(mut cluster) = hosts(&[System, LikeDocker29])? else {
        return Ok(());
    };
    cluster.form(1, 1)?;
    for network in ["back", "inner"] {
        cluster.ctl_ok(0, &["network", "create", "--internal", "--attachable", network])?;
    }
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    create(&cluster, "db", &["--network=back"], SERVER)?;

    // Each client names a DNS server outside, and asks for the database as its first action.
    let rig = cluster.rig()?;
    let outside = rig.client_address();
    let dns = format!("--dns={outside}");
    let flags = ["--mode=global", "--network=inner", "--network=back", &dns];
    create(&cluster, "client", &flags, &format!("wget -qO /tmp/first db; {SLEEP}"))?;
    create(&cluster, "web", &["--mode=global", "--network=front", "--network=back"], SLEEP)?;

    // The rig's client is also the DNS server of the hosts. It counts the queries for "outside".
    let counter = "add table ip dns { chain queries { type filter hook input priority 0; \
                   udp dport 53 @th,168,56 0x6f757473696465 counter; }; }";
    rig.client(&["nft", counter])?;
    for node in [0, 1] {
        let run = |service, command: &str| in_task(&cluster, node, service, command);
        assert_ne!(run("client", "cat /tmp/first")?, "");
        assert!(run("client", "nslookup -type=a db. 127.0.0.11")?.contains("Address: 10."));

        assert_eq!(run("client", "ip route | grep -c default || true")?.trim(), "0");
        run("client", "timeout 5 nslookup -type=a outside.test. || true")?;
        run("web", &format!("wget -qO- db && ping -c 1 -W 5 {outside}"))?;
    }
    let has_query_left =
        || rig.client(&["nft", "list table ip dns"]).map(|rules| !rules.contains("packets 0 "));
    assert!(!has_query_left()?);
    in_task(&cluster, 0, "web", "timeout 5 nslookup -type=a outside.test. || true")?;
    assert!(has_query_left()?, "the counter sees the queries of other tasks");

    let standalone = "until wget -qO- db >/dev/null 2>&1; do sleep 0.2; done; echo found";
    let run = format!("docker run --rm --network back {IMAGE} timeout 30 sh -c '{standalone}'");
    cluster.docker(0).prints(&run, "found")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_task_may_open_as_many_files_on_docker_29_as_before() -> Result<()> {
    let Some(mut cluster) = hosts(&[Docker28Containerd, LikeDocker29])? else {
        return Ok(());
    };
    cluster.form(1, 1)?;
    let rig = cluster.rig()?;
    let of_container = |host| -> Result<u64> {
        let limit = rig.docker(host, &["run", "--rm", IMAGE, "sh", "-c", "ulimit -n"])?.ok()?;
        Ok(limit.trim().parse()?)
    };
    let of_task = |node, service, flag: &str| -> Result<u64> {
        Ok(in_task(&cluster, node, service, &format!("ulimit {flag}"))?.trim().parse()?)
    };
    assert_eq!(of_container(2)?, 1024);

    create(&cluster, "plain", &["--mode=global"], SLEEP)?;
    assert!(of_task(0, "plain", "-n")? >= of_container(1)?);
    assert!(of_task(1, "plain", "-n")? >= of_task(1, "plain", "-Hn")?.min(65_536));

    create(&cluster, "limited", &["--mode=global", "--ulimit=nofile=100:200"], SLEEP)?;
    assert_eq!(of_task(1, "limited", "-n")?, 100);

    // The hard limit that an administrator has given the engine still holds.
    rig.kill_engine(2)?;
    rig.start_engine_with(2, "--default-ulimit nofile=500:3000")?;
    create(&cluster, "capped", &["--constraint=node.hostname==n2"], SLEEP)?;
    assert_eq!([of_task(1, "capped", "-n")?, of_task(1, "capped", "-Hn")?], [3000, 3000]);
    Ok(())
}

#[test]
#[ignore = "soak: boots a host with its own engine"]
fn a_memory_limit_that_a_node_ignores_is_named_by_the_deploy_and_the_doctor() -> Result<()> {
    let Some(mut cluster) = hosts(&[Docker28Containerd])? else {
        return Ok(());
    };
    let rig = cluster.rig()?;
    rig.on(1, &["umount", "/sys/fs/cgroup/memory"])?;
    rig.kill_engine(1)?;
    rig.start_engine(1)?;
    cluster.form(1, 0)?;

    let warns = |name: &str, flag: &str| -> Result<bool> {
        let create = ["service", "create", "--no-resolve-image", "--replicas=0", "--name", name];
        let line = [&create[..], &[flag, IMAGE]].concat();
        Ok(cluster.ctl(0, &line)?.err.contains("memory limit has no effect on n1"))
    };
    assert!(warns("limited", "--limit-memory=32M")?);
    assert!(!warns("free", "--limit-cpu=1")?);

    cluster.wait("the doctor to name the remedy", SOON, |cluster| {
        Ok(cluster.ctl(0, &["doctor"])?.out.contains("cgroup_enable=memory").then_some(()))
    })
}
