//! Service discovery is consistent across hosts, and replacing a task fails no request.

mod lost_tasks;

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use anyhow::ensure;
use integration::Cluster;

use crate::overlay::{create, in_task};
use crate::support::{IMAGE, SOON, cluster, empty_cluster};

/// Delays its responses, so that a task always has a request in flight.
const SLOW_SERVER: &str = "mkdir -p /www/cgi-bin; echo served >/www/index.html; cd /www/cgi-bin; \
    printf '#!/bin/sh\\nsleep 0.2; echo; echo served\\n' >slow; chmod +x slow; \
    exec httpd -f -p 80 -h /www";

/// A health check that keeps requests away until the server listens.
const HEALTH_CHECK: [&str; 3] =
    ["--health-cmd=netstat -ltn | grep -q ':80 '", "--health-interval=1s", "--health-retries=30"];

/// Outlasts the 100,000 requests on a busy machine. A replaced client would lose its results.
const IDLE: &str = "exec sleep 3600";

fn start(cluster: &Cluster, name: &str, flags: &[&str], command: &str) -> anyhow::Result<()> {
    let common = ["--detach", "--network=name=front,alias=any", "--update-monitor=100ms"];
    create(cluster, name, &[&common, flags].concat(), command)
}

/// Waits until a name resolves to the same `count` addresses on both hosts, and returns them.
fn resolve(cluster: &Cluster, name: &str, count: usize) -> anyhow::Result<String> {
    let ask = format!("nslookup -type=a {name} | grep -o '10[.].*' | sort");
    cluster.wait(&format!("{name} to be known"), SOON, |cluster| {
        let (one, other) =
            (in_task(cluster, 0, "client", &ask)?, in_task(cluster, 1, "client", &ask)?);
        ensure!(one == other && one.lines().count() == count, "{one:?} {other:?}");
        Ok(Some(one))
    })
}

fn check_dns_is_consistent(cluster: &Cluster) -> anyhow::Result<()> {
    let (tasks, service) = (resolve(cluster, "tasks.web", 2)?, resolve(cluster, "web", 1)?);
    ensure!(!tasks.contains(&service), "the host name hides the service");
    let log = resolve(cluster, "log.1", 1)?;
    assert_eq!(resolve(cluster, "collector-1", 1)?, log);
    let id = in_task(cluster, 0, "client", "hostname")?;
    let client = resolve(cluster, id.trim(), 1)?;
    let reverse = format!("nslookup {} | sed -n 's/.*name = //p'", client.trim());
    let name = in_task(cluster, 0, "client", &reverse)?;
    assert_eq!(in_task(cluster, 1, "client", &reverse)?, name);
    assert_eq!(resolve(cluster, name.trim(), 1)?, client);
    Ok(())
}

/// Waits until datagrams arrive at the task of a service, where nothing listens for them.
fn wait_for_datagrams(cluster: &Cluster, service: &str) -> anyhow::Result<()> {
    cluster.wait(&format!("datagrams at {service}"), SOON, |cluster| {
        ensure!(cluster.rig()?.containers(1, service)?.len() == 1);
        let count = in_task(cluster, 0, service, "awk '/^Udp: [0-9]/ {print $3}' /proc/net/snmp")?;
        Ok((count.trim().parse::<u32>()? > 2).then_some(()))
    })
}

fn udp_senders_follow(cluster: &Cluster) -> anyhow::Result<()> {
    let host = &cluster.node(1).address;
    // Each destination gets one socket, which sends continuously.
    let send = format!(
        "syslogd -R log:514 -R {host}:5514; \
         (for i in $(seq 1500); do logger x; sleep 0.2; done) >/dev/null 2>&1 &"
    );
    in_task(cluster, 0, "client", &send)?;
    for (service, order) in [("log", "stop-first"), ("outer", "start-first")] {
        wait_for_datagrams(cluster, service)?;
        let update = ["service", "update", "--quiet", "--force", "--update-order", order, service];
        cluster.ctl_ok(0, &update)?;
        wait_for_datagrams(cluster, service)?;
    }
    Ok(())
}

/// If the engine deleted these conntrack entries, it would sometimes delete other tasks' too.
fn a_task_leaves_no_ended_connections_to_its_engine(cluster: &Cluster) -> anyhow::Result<()> {
    let lingers = "service create --quiet --no-resolve-image --name=lingers --replicas=2 \
        --constraint=node.hostname==n1 --publish=8090:80 --update-monitor=100ms \
        --stop-signal=CONT --stop-grace-period=10m";
    let line = lingers.split(' ').chain([IMAGE, "sh", "-c", SLOW_SERVER]);
    cluster.ctl_ok(0, &line.collect::<Vec<_>>())?;
    let (rig, host) = (cluster.rig()?, &cluster.node(0).address);
    let wait_tracked = |tasks: usize| {
        cluster.wait(&format!("ended connections of {tasks} tasks"), SOON, |_| {
            rig.client(&["wget", "-T2", "-qO-", &format!("http://{host}:8090/")])?;
            let list = "conntrack -L -p tcp --dport 8090 --state TIME_WAIT | awk '{print $9}'";
            let answered = rig.on(1, &["sh", "-c", &format!("{list} | sort -u")])?;
            ensure!(answered.lines().count() == tasks, "{answered}");
            Ok(Some(()))
        })
    };
    wait_tracked(2)?;
    cluster.ctl_ok(0, &["service", "scale", "--detach", "lingers=1"])?;
    wait_tracked(1)?;
    assert_eq!(rig.containers(1, "lingers")?.len(), 2);
    Ok(())
}

fn no_request_fails(cluster: &Cluster) -> anyhow::Result<()> {
    let host = &cluster.node(0).address;
    let ask = format!(
        "for to in 'web 80' 'web 80' '{host} 8080' '{host} 8080'; do (for i in $(seq 1500); do \
         printf 'GET /cgi-bin/slow HTTP/1.0\\r\\n\\r\\n' | timeout 10 nc $to | grep served \
         || echo lost $to; done) >>/tmp/answers 2>&1 & done"
    );
    in_task(cluster, 0, "client", &ask)?;
    for change in [
        "service update --quiet --force --update-order=stop-first web",
        "service update --quiet --force --update-order=start-first --update-parallelism=2 web",
        "node update --availability=drain --wait n2",
        "service scale --detach web=1",
    ] {
        cluster.ctl_ok(0, &change.split(' ').collect::<Vec<_>>())?;
    }
    cluster.wait("one task to be left", SOON, |cluster| {
        Ok((cluster.rig()?.containers(1, "web")?.len() == 1).then_some(()))
    })?;
    assert_eq!(in_task(cluster, 0, "client", "sort -u /tmp/answers")?, "served\n");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn clients_find_tasks_by_name_on_every_host() -> anyhow::Result<()> {
    with_services(check_dns_is_consistent)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn udp_senders_follow_a_task_that_is_replaced() -> anyhow::Result<()> {
    with_services(udp_senders_follow)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_task_that_stops_leaves_no_ended_connections() -> anyhow::Result<()> {
    with_services(a_task_leaves_no_ended_connections_to_its_engine)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn clients_lose_no_request_when_tasks_are_replaced() -> anyhow::Result<()> {
    with_services(no_request_fails)
}

/// Makes the only task of `web` ignore new connections, as a dead task does.
fn drop_new_connections(cluster: &Cluster) -> anyhow::Result<()> {
    let rig = cluster.rig()?;
    let container = rig.containers(1, "web")?.remove(0);
    let pid = rig.docker(1, &["inspect", "-f", "{{.State.Pid}}", &container])?;
    let pid = pid.ok()?;
    let rules = "add table inet deaf; \
        add chain inet deaf arriving { type filter hook input priority 0; }; \
        add rule inet deaf arriving tcp flags & (syn | ack) == syn drop";
    rig.on(1, &["nsenter", "-n", "-t", pid.trim(), "nft", rules])?;
    Ok(())
}

/// The old task never exits, so neither its engine nor a task that inherits its address can help.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn unanswered_connection_attempts_follow_a_task_that_is_replaced() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    crate::ipv6::add_ipv6(&cluster, 2)?;
    cluster.form(1, 1)?;
    cluster.ctl_ok(0, &["network", "create", "--ipv6", "front"])?;
    let web = "service create --quiet --no-resolve-image --name=web --network=front \
        --constraint=node.hostname==n1 --publish=8080:80 --update-monitor=100ms \
        --update-order=start-first --stop-signal=CONT --stop-grace-period=10m";
    let line = web.split(' ').chain(HEALTH_CHECK);
    let line = line.chain([IMAGE, "sh", "-c", SLOW_SERVER]);
    cluster.ctl_ok(0, &line.collect::<Vec<_>>())?;
    start(&cluster, "client", &["--mode=global"], IDLE)?;
    let ipv4 = resolve(&cluster, "web", 1)?;
    let client = |script: &str| in_task(&cluster, 0, "client", script);
    let ipv6 = client("nslookup -type=aaaa web | sed -n 's/^Address: \\(fd.*\\)/[\\1]/p'")?;
    let (ipv4, ipv6) = (ipv4.trim(), ipv6.trim());
    ensure!(!ipv6.is_empty(), "the service has no IPv6 address");
    let (near, far) = (&cluster.node(0).address, &cluster.node(1).address);
    let each = format!("set -f; for to in {ipv4} {ipv6} {near}:8080 {far}:8080; do");
    let wait_for = |what: &str, script: &str, count: usize| {
        cluster.wait(what, SOON, |_| {
            let output = client(script)?;
            ensure!(output.lines().count() == count, "{output}");
            Ok(Some(()))
        })
    };
    let ask = format!("{each} timeout 5 wget -qO- http://$to/ || exit 1; done");
    wait_for("every address to answer", &ask, 4)?;

    client(&format!(
        "for to in '{ipv4} 80' '{far} 8080'; do ( (until [ -e /tmp/go ]; do sleep 0.2; done; \
         printf 'GET / HTTP/1.0\\r\\n\\r\\n') | nc $to) >>/tmp/held 2>&1 </dev/null & done"
    ))?;
    wait_for("open connections", "netstat -tn | grep ESTABLISHED", 2)?;
    drop_new_connections(&cluster)?;
    client(&format!("{each} wget -qO- http://$to/ >>/tmp/answers 2>&1 </dev/null & done"))?;
    wait_for("unanswered attempts", "netstat -tn | grep SYN_SENT", 4)?;

    cluster.ctl_ok(0, &["service", "update", "--detach", "--force", "web"])?;
    wait_for("answers from the new task", "grep served /tmp/answers", 4)?;
    client("touch /tmp/go")?;
    wait_for("answers from the old task", "grep served /tmp/held", 2)
}

/// The worker's kernel keeps forwarding connections while its daemon is frozen.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_task_serves_until_a_stalled_node_has_stopped_sending_to_it() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    // A task waits only for nodes that are not down, and for ten seconds at most. Rare heartbeats
    // and short bursts keep the stall within both limits on a busy machine.
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=10s"])?;
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    let web = ["--replicas=3", "--publish=8080:80", "--constraint=node.hostname==n1"];
    start(&cluster, "web", &[web, HEALTH_CHECK].concat(), SLOW_SERVER)?;
    start(&cluster, "client", &["--mode=global"], IDLE)?;
    resolve(&cluster, "tasks.web", 3)?;
    let (rig, worker) = (cluster.rig()?, &cluster.node(1).address);
    let burst = |to: &str| {
        format!("for i in $(seq 10); do busybox timeout 5 busybox wget -qO- {to} || exit 1; done")
    };
    let outside = burst(&format!("http://{worker}:8080/"));
    // Use the IP address, because the stalled daemon answers no DNS query.
    let inside = burst(&format!("http://{}/", resolve(&cluster, "web", 1)?.trim()));
    let both = || {
        rig.client(&["sh", "-c", &outside])?;
        in_task(&cluster, 1, "client", &inside)
    };
    cluster.wait("the mesh", SOON, |_| both().map(Some))?;
    for left in [2, 1] {
        cluster.freeze(1, true)?;
        cluster.ctl_ok(0, &["service", "scale", "--detach", &format!("web={left}")])?;
        // This is twice the grace period for requests in flight.
        let (began, mut served) = (Instant::now(), both());
        while served.is_ok() && began.elapsed() < Duration::from_secs(4) {
            served = both();
        }
        cluster.freeze(1, false)?;
        served?;
        cluster.wait("the task to stop", SOON, |_| {
            both()?;
            Ok((rig.containers(1, "web")?.len() == left).then_some(()))
        })?;
    }
    let log = std::fs::read_to_string(&cluster.node(0).log)?;
    ensure!(!log.contains("may still send connections"), "{log}");
    Ok(())
}

/// Restarts a node's daemon with an `nft` that takes a second for each script of the routing mesh.
fn slow_down_mesh_rules(cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
    let (dir, path) = (cluster.dir().join("slow"), std::env::var("PATH")?);
    let script = "#!/bin/sh\nPATH=${PATH#*:}:/usr/sbin\n\
        [ \"$1\" = -f ] || exec nft \"$@\"\nrules=$(cat)\n\
        case $rules in *swarmd_mesh*) sleep 1;; esac\n\
        printf '%s\\n' \"$rules\" | nft \"$@\"\n";
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("nft"), script)?;
    std::fs::set_permissions(dir.join("nft"), PermissionsExt::from_mode(0o755))?;
    cluster.stop(node)?;
    let path = format!("{}:{path}", dir.display());
    cluster.node_mut(node).environment = vec![("PATH".into(), path)];
    cluster.resume(node)
}

/// Other nodes send connections to a task's node, whose own rules choose the task.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_task_is_reported_and_stopped_only_after_the_rules_of_its_node_have_followed()
-> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    slow_down_mesh_rules(&mut cluster, 0)?;
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    // Keeps the node in the mesh.
    start(&cluster, "other", &["--publish=8081:80"], IDLE)?;
    cluster.wait_running(0, "other", 1, SOON)?;
    let rig = cluster.rig()?;
    let has_chain = |name: &str| -> anyhow::Result<bool> {
        let rules = rig.on(1, &["nft", "list", "table", "ip", "swarmd_mesh"])?;
        Ok(rules.contains(&format!("chain {name}")))
    };
    let is_routed = || has_chain("client_tcp_8080");

    start(&cluster, "web", &["--publish=8080:80"], SLOW_SERVER)?;
    cluster.wait_running(0, "web", 1, SOON)?;
    let was_known_first = has_chain("peer_tcp_8080")?;
    cluster.wait("the port", SOON, |_| Ok(is_routed()?.then_some(())))?;

    cluster.ctl_ok(0, &["service", "scale", "--detach", "web=0"])?;
    cluster.wait("the task to stop", SOON, |_| {
        Ok(rig.containers(1, "web")?.is_empty().then_some(()))
    })?;
    let was_left_first = !is_routed()?;
    assert_eq!((was_known_first, was_left_first), (true, true));
    Ok(())
}

/// Runs a scenario on two hosts, once both resolve all tasks of four services.
fn with_services(scenario: fn(&Cluster) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    let web = ["--replicas=2", "--hostname=web", "--publish=8080:80"];
    start(&cluster, "web", &[web, HEALTH_CHECK].concat(), SLOW_SERVER)?;
    let pinned = "--constraint=node.hostname==n1";
    start(&cluster, "log", &[pinned, "--hostname=collector-{{.Task.Slot}}"], IDLE)?;
    start(&cluster, "outer", &[pinned, "--publish=5514:514/udp"], IDLE)?;
    start(&cluster, "client", &["--mode=global"], IDLE)?;
    resolve(&cluster, "tasks.any", 6)?;
    scenario(&cluster)
}

/// Returns a script that sends requests, each on a new connection, while `dir/on` exists. It logs
/// every response and failure to `dir/answers`. One request in fifty is slow.
fn load_script(dir: &str, to: &str) -> String {
    format!(
        "urls=\"$(yes http://{to}/ | head -n 49) http://{to}/cgi-bin/slow\"; \
         (while [ -e {dir}/on ]; do busybox timeout 30 busybox wget -q -O- $urls \
         || echo lost {to} at $(date +%T); done) >>{dir}/answers 2>&1 </dev/null &"
    )
}

/// Runs every operation that stops tasks, with four replicas and with two.
fn change_everything(cluster: &Cluster) -> anyhow::Result<()> {
    for replicas in [4, 2] {
        for change in [
            &format!("service scale --quiet web={replicas}"),
            "service update --quiet --force --update-order=start-first --update-parallelism=2 web",
            "service update --quiet --force --update-order=stop-first --update-parallelism=1 web",
            "node drain n3",
            "node update --availability=active n3",
        ] {
            eprintln!("{}: {change}", in_task(cluster, 0, "client", "date +%T")?.trim());
            cluster.ctl_ok(0, &change.split(' ').collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "soak: takes minutes"]
fn none_of_100_000_requests_fails_while_tasks_come_and_go() -> anyhow::Result<()> {
    cluster(1, 2)?.map_or(Ok(()), |cluster| send_100_000_requests(&cluster, "front"))
}

#[test]
#[ignore = "soak: takes minutes"]
fn none_of_100_000_requests_fails_with_encryption() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    cluster.ctl_ok(0, &["cluster", "update", "--encrypt-traffic"])?;
    send_100_000_requests(&cluster, "front")
}

#[test]
#[ignore = "soak: takes minutes"]
fn none_of_100_000_requests_fails_over_ipv6() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    crate::ipv6::form_without_ipv4(&mut cluster, 3)?;
    send_100_000_requests(&cluster, "--ipv6 front")
}

/// Collects the nodes' warnings and container events, which may explain a failed request.
fn diagnostics(cluster: &Cluster) -> anyhow::Result<String> {
    let events = "events --since=10m --until=0s --filter=event=start --filter=event=kill";
    let format = ["--format", "{{.Time}} {{.Action}} {{.Actor.Attributes.name}}"];
    let events: Vec<_> = events.split(' ').chain(format).collect();
    let mut lines = Vec::new();
    for (index, node) in cluster.nodes().iter().enumerate() {
        lines.push(format!("== {} at {}", node.name, node.address));
        let log = node.logged();
        lines.extend(log.lines().filter(|l| l.contains("WARN")).map(String::from));
        lines.push(cluster.rig()?.docker(index + 1, &events)?.ok()?);
    }
    Ok(lines.join("\n"))
}

fn send_100_000_requests(cluster: &Cluster, network: &str) -> anyhow::Result<()> {
    let create = ["network", "create"].into_iter().chain(network.split(' '));
    cluster.ctl_ok(0, &create.collect::<Vec<_>>())?;
    let web = ["--replicas=3", "--hostname=web", "--publish=8080:80"];
    start(cluster, "web", &[web, HEALTH_CHECK].concat(), SLOW_SERVER)?;
    let clients = ["--mode=global", "--constraint=node.hostname!=n3"];
    start(cluster, "client", &clients, IDLE)?;
    resolve(cluster, "tasks.web", 3)?;

    let (rig, outside) = (cluster.rig()?, cluster.dir().display().to_string());
    std::fs::write(cluster.dir().join("on"), "")?;
    for node in cluster.nodes() {
        let ask = load_script(&outside, &format!("{}:8080", node.address));
        rig.client(&["sh", "-c", &ask])?;
    }
    let ipv6 = "nslookup -type=aaaa web | sed -n 's/^Address: \\(fd.*\\)/[\\1]/p'";
    let ipv6 = in_task(cluster, 0, "client", ipv6)?;
    ensure!(ipv6.is_empty() != network.contains("--ipv6"), "{ipv6}");
    let web = ipv6.lines().next().unwrap_or("web");
    let ask = format!("set -f; touch /tmp/on; {}", load_script("/tmp", web));
    (0..2).try_for_each(|node| in_task(cluster, node, "client", &ask).map(drop))?;
    for round in 1.. {
        change_everything(cluster)?;
        let mut answers = vec![std::fs::read_to_string(cluster.dir().join("answers"))?];
        for node in 0..2 {
            answers.push(in_task(cluster, node, "client", "cat /tmp/answers")?);
        }
        let counts: Vec<_> = answers.iter().map(|a| a.matches("served").count()).collect();
        let lines = answers.iter().flat_map(|answers| answers.lines());
        let failed: Vec<_> = lines.filter(|line| *line != "served").collect();
        eprintln!("round {round}: served outside, on n1, on n2: {counts:?}");
        let explain =
            || diagnostics(cluster).unwrap_or_else(|reason| format!("no evidence: {reason:#}"));
        ensure!(failed.is_empty(), "{failed:#?}\n{}", explain());
        if counts.iter().sum::<usize>() >= 100_000 {
            break;
        }
    }
    Ok(())
}
