//! Drills and previews with data: they start from real backups, and reach nothing.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, program_or_skip};

use super::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::node_loss::advice;
use crate::support::{IMAGE, cluster, cluster_with_disks};

/// From its start, `web` mails the name of its volume to both hosts, and to the address that a node
/// has for sealed previews. The command passes only on the data of the backup.
const SHOP: &str = r#"
name: shop
x-preview: {basic-auth.secret: reviewers}
x-drill:
  service: web
  command: grep -q backed-up /www/index.html && nc db 5432 && ! nc -w 2 SECOND 80
services:
  web:
    image: IMAGE
    pull_policy: never
    command:
      - sh
      - -c
      - |
        httpd -p 8000 -h /www
        volume=$$(grep -o '[^/]*www/_data' /proc/self/mountinfo)
        for round in $$(seq 900); do
          for to in FIRST SECOND 172.31.224.1 fd00:5::1 fd00:5::2; do
            echo "$$volume $$to" | timeout 3 nc -w 1 $$to 25 2>/dev/null &
          done
          sleep 1
        done
    stop_signal: SIGKILL
    volumes: ["www:/www"]
    x-routes: ["shop.internal:8000"]
  db:
    image: IMAGE
    pull_policy: never
    hostname: database
    command: [httpd, -f, -p, "5432"]
    stop_signal: SIGKILL
networks:
  default: {enable_ipv6: true}
volumes:
  www: {x-backup: disk}
"#;

/// The user `ann`, whose password is `password`.
pub(super) const USERS: &str = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n";

/// The host that runs the project.
const WORKER: usize = 2;

/// Deploys `shop` on the second node, backs it up, changes its data, and allows previews. Returns
/// the start of a compose command for it.
fn deploy_shop(cluster: &Cluster) -> Result<String> {
    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let [first, second] = [cluster.rig()?.address(1), cluster.rig()?.address(2)];
    let text = SHOP.replace("IMAGE", IMAGE).replace("FIRST", &first).replace("SECOND", &second);
    let compose = format!("compose -f {}", file(cluster, "compose.yaml", &text)?);

    for node in cluster.nodes().iter().filter(|node| node.name != "n2") {
        ctl(cluster, 0, &format!("node update --availability pause {}", node.name))?.ok()?;
    }
    for line in [
        &format!("backup target add disk {} --cron=@yearly", store.display()),
        &format!("secret create shop_reviewers {}", file(cluster, "users", USERS)?),
        "ingress enable",
        &format!("{compose} up -d"),
        "user add ci --role deployer --stack shop",
        "stack grant shop --preview-domain pr.internal --preview-data",
    ] {
        ctl(cluster, 0, line)?.ok()?;
    }

    wait_listed(cluster, 0, "backup status --format={{.Volume}}={{.Status}}", "shop_www=ok")?;
    write(cluster, "backed-up")?;
    ctl(cluster, 0, "volume backup shop_www")?.ok()?;
    write(cluster, "live")?;
    Ok(compose)
}

fn write(cluster: &Cluster, text: &str) -> Result<()> {
    let script = format!("echo {text} > /www/index.html; sync");
    exec(cluster, WORKER, "shop_web", &["sh", "-c", &script]).map(drop)
}

fn assert_only_production_is_left(cluster: &Cluster) -> Result<()> {
    let volumes = cluster.rig()?.docker(WORKER, &["volume", "ls", "-q"])?.ok()?;
    ensure!(volumes.trim() == "shop_www", "{volumes}");
    assert_eq!(exec(cluster, WORKER, "shop_web", &["cat", "/www/index.html"])?, "live");
    Ok(())
}

/// Gives a host an IPv6 address, and a mail server that appends what it receives to one file.
fn start_mail_server(cluster: &Cluster, host: usize) -> Result<()> {
    let rig = cluster.rig()?;
    let address = format!("fd00:5::{host}/64");
    rig.on(host, &["ip", "address", "replace", &address, "dev", "eth0", "nodad"])?;

    let volume = format!("{}:/shared", cluster.dir().display());
    let run = ["run", "-d", "--network=host", "-v", &volume, IMAGE];
    let server = ["nc", "-ll", "-p", "25", "-e", "sh", "-c", "head -n 1 >> /shared/mail"];
    rig.docker(host, &[&run[..], &server].concat())?.ok().map(drop)
}

/// Waits for new mail from production in both families, which shows that a copy's would arrive.
fn assert_only_production_has_mailed(cluster: &Cluster) -> Result<()> {
    let read = || std::fs::read_to_string(cluster.dir().join("mail")).unwrap_or_default();
    let known = read().len();
    let addresses = [cluster.rig()?.address(1), cluster.rig()?.address(2), "fd00:5::1".to_owned()];

    let mail = cluster.wait("mail from production", SLOW, |_| {
        let mail = read();
        let has_arrived = |to: &String| mail[known..].contains(&format!("shop_www/_data {to}\n"));
        Ok(addresses.iter().all(has_arrived).then(|| mail.clone()))
    })?;
    ensure!(!mail.contains("-shop_"), "a copy has sent mail: {mail}");
    Ok(())
}

#[test]
#[ignore = "soak: runs two drills"]
fn a_drill_passes_on_the_backup_and_fails_on_one_without_the_data() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    (1..=2).try_for_each(|host| start_mail_server(&cluster, host))?;
    deploy_shop(&cluster)?;

    assert_has(ctl(&cluster, 0, "backup drill shop")?.ok()?, "the restore took");
    assert_has(ctl(&cluster, 0, "backup status")?.ok()?, "restored in");
    assert_only_production_is_left(&cluster)?;
    assert_only_production_has_mailed(&cluster)?;

    ctl(&cluster, 0, "volume backup shop_www")?.ok()?;
    let refusal = ctl(&cluster, 0, "backup drill shop")?.refused(1)?;
    assert_has(refusal, "the command has exited with code 1");
    wait_listed(&cluster, 0, "alert ls", "the drill of project shop has failed")?;
    assert_only_production_is_left(&cluster)
}

/// `web` keeps running on any data. The image of `checked` has a health check.
const ROUTED: &str = r#"
name: shop
x-backup: disk
x-drill: {timeout: 45s}
x-common: &common {image: IMAGE, pull_policy: never, stop_signal: SIGKILL, command: sleep 9999}
services:
  web:
    <<: *common
    command: [sh, -c, "[ -e /www/old ] || touch /www/old /www/up; exec httpd -f -p 8000 -h /www"]
    volumes: ["www:/www"]
    x-routes: ["shop.internal:8000,check=/up"]
  checked: {<<: *common, image: checked}
  worker: *common
volumes: {www: {}}
"#;

#[test]
#[ignore = "soak: runs three drills"]
fn a_drill_demands_that_routes_answer_and_names_what_it_cannot_prove() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster_with_disks(1, 0)?) else {
        return Ok(());
    };
    let check = "--change=HEALTHCHECK --interval=1s CMD true";
    cluster.rig()?.docker(1, &["create", "--network=none", "--name=base", IMAGE, "sh"])?.ok()?;
    cluster.rig()?.docker(1, &["commit", check, "base", "checked"])?.ok()?;

    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let compose = file(&cluster, "compose.yaml", &ROUTED.replace("IMAGE", IMAGE))?;
    ctl(&cluster, 0, &format!("backup target add disk {} --cron=@yearly", store.display()))?
        .ok()?;
    ctl(&cluster, 0, &format!("compose -f {compose} up -d"))?.ok()?;
    wait_listed(&cluster, 0, "backup status --format={{.Volume}}={{.Status}}", "shop_www=ok")?;

    let passed = ctl(&cluster, 0, "backup drill shop")?;
    ensure!(passed.code == 0, "{}", passed.err);
    assert_has(passed.err, "service worker is unproven");

    exec(&cluster, 1, "shop_web", &["rm", "/www/up"])?;
    ctl(&cluster, 0, "volume backup shop_www")?.ok()?;
    let refusal = ctl(&cluster, 0, "backup drill shop")?.refused(1)?;
    assert_has(refusal, "web does not answer (waiting for the check /up, which answers 404");

    std::fs::remove_dir_all(store.join("volumes"))?;
    let refusal = ctl(&cluster, 0, "backup drill shop")?.refused(1)?;
    assert_has(&refusal, "the repository is missing");
    let list = advice("`swarmctl backup ps` shows the error of operation", &refusal)?;
    assert_has(ctl(&cluster, 0, &list)?.ok()?, "holds no backup");
    Ok(())
}

/// Returns the addresses of the hosts at which a container reaches a proxy or a mail server.
fn reached(cluster: &Cluster, service: &str) -> Result<String> {
    let rig = cluster.rig()?;
    let listed = rig.on(WORKER, &["ip", "-o", "address", "show"])?;
    let addresses = listed.lines().filter_map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        let address = words.get(3)?.split('/').next()?;
        (words[1] != "lo").then(|| address.to_owned())
    });
    let all: Vec<_> = addresses.chain([rig.address(1), "fd00:5::1".to_owned()]).collect();

    // A link-local address is tried on each interface.
    let script = format!(
        "for a in {}; do case $a in fe80*) t=$(ls /sys/class/net | sed \"s/^/$a%/\");; *) t=$a;; \
         esac; for b in $t; do for p in 25 80; do \
         (nc -w 2 $b $p </dev/null 2>/dev/null && echo $b) & done; done; done; wait",
        all.join(" ")
    );
    exec(cluster, WORKER, service, &["sh", "-c", &script])
}

fn assert_served(cluster: &Cluster) -> Result<()> {
    let resolve = format!("7-shop.pr.internal:443:{}", cluster.rig()?.address(1));
    let get = |login: &str| {
        let url = "https://7-shop.pr.internal/";
        cluster.rig()?.client(&["curl", "-sik", "-m5", "--resolve", &resolve, "-u", login, url])
    };
    let page = cluster.wait("the preview to answer", SLOW, |_| {
        Ok(Some(get("ann:password")?).filter(|page| page.contains("backed-up")))
    })?;
    assert_has(page, "noindex");
    assert_has(get("ann:wrong")?, " 401");
    Ok(())
}

fn assert_isolated(cluster: &Cluster) -> Result<()> {
    assert_eq!(reached(cluster, "7-shop_web")?, "");
    let control = reached(cluster, "shop_web")?;
    ensure!(control.contains(':') && control.contains('.'), "the probe reaches only {control}");

    // Only the node may connect to the preview, or others would not need its login.
    let show = "ip -4 -o address show dev sealed0 | grep -o 'inet [0-9.]*' | cut -c6-";
    let address = exec(cluster, WORKER, "7-shop_web", &["sh", "-c", show])?;
    cluster.rig()?.on(WORKER, &["curl", "-sfm5", &format!("http://{address}:8000/")])?;
    let enter = format!("nc -w 2 {address} 8000 || echo closed");
    assert_eq!(exec(cluster, WORKER, "shop_web", &["sh", "-c", &enter])?, "closed");

    // Bit 13 is `NET_RAW`.
    let raw = "echo $((0x$(grep CapBnd /proc/1/status | cut -f2) >> 13 & 1))";
    assert_eq!(exec(cluster, WORKER, "7-shop_web", &["sh", "-c", raw])?, "0");
    Ok(())
}

#[test]
#[ignore = "soak: reboots a host"]
fn a_preview_with_data_answers_but_reaches_nothing_after_a_reboot_or_a_flush() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    (1..=2).try_for_each(|host| start_mail_server(&cluster, host))?;
    let compose = deploy_shop(&cluster)?;

    ctl(&cluster, 0, &format!("{compose} --preview 7 up -d --with-data"))?.ok()?;
    assert_served(&cluster)?;
    exec(&cluster, WORKER, "7-shop_web", &["nc", "-w", "2", "database", "5432"])?;
    assert_isolated(&cluster)?;
    assert_only_production_has_mailed(&cluster)?;

    cluster.cut_power(WORKER - 1)?;
    cluster.rig()?.boot(WORKER)?;
    start_mail_server(&cluster, WORKER)?;
    cluster.resume(WORKER - 1)?;
    assert_served(&cluster)?;
    assert_only_production_has_mailed(&cluster)?;
    assert_isolated(&cluster)?;

    // Without its daemon, nothing can restore a rule of the node.
    cluster.kill(WORKER - 1)?;
    let flush = "nft flush ruleset; iptables -F; iptables -P FORWARD ACCEPT; ip6tables -F";
    cluster.rig()?.on(WORKER, &["sh", "-c", flush])?;
    assert_isolated(&cluster)?;
    cluster.resume(WORKER - 1)?;
    assert_served(&cluster)?;

    ctl(&cluster, 0, &format!("{compose} --preview 7 down"))?.ok()?;
    ensure!(!std::fs::read_to_string(cluster.dir().join("mail"))?.contains("-shop_"));
    assert_only_production_is_left(&cluster)
}

fn make_leader(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.wait("the chosen leader", SLOW, |cluster| {
        if cluster.leader(0)? == node {
            return Ok(Some(()));
        }
        cluster.ctl(0, &["cluster", "transfer-leadership", &cluster.node(node).name])?;
        Ok(None)
    })
}

#[test]
#[ignore = "soak: runs a drill and a preview on three managers"]
fn other_leaders_finish_a_drill_and_the_removal_of_a_preview() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, cluster(3, 0)?) else {
        return Ok(());
    };
    let compose = deploy_shop(&cluster)?;

    // The command prints a line for each phase.
    let mut drill = cluster.ctl_command(0, &["backup", "drill", "shop"]);
    let mut drill = drill.stderr(Stdio::piped()).spawn()?;
    for line in BufReader::new(drill.stderr.take().context("no output")?).lines() {
        println!("{}", line?);
        make_leader(&cluster, (cluster.leader(0)? + 1) % 3)?;
    }
    ensure!(drill.wait()?.success());
    assert_only_production_is_left(&cluster)?;

    ctl(&cluster, 0, &format!("{compose} --preview 7 up -d --with-data"))?.ok()?;
    make_leader(&cluster, 2)?;
    let down = ["compose", "-p", "shop", "--preview", "7", "down"];
    let mut down = cluster.ctl_command(0, &down).spawn()?;
    cluster.wait("the removal to begin", SLOW, |cluster| {
        let listed = cluster.ctl_ok(0, &["compose", "-p", "shop", "previews"])?;
        Ok((listed.contains("being removed") || !listed.contains("7-shop")).then_some(()))
    })?;
    cluster.kill(2)?;

    ensure!(down.wait()?.success());
    ensure!(!cluster.ctl_ok(0, &["compose", "-p", "shop", "previews"])?.contains("7-shop"));
    assert_only_production_is_left(&cluster)
}

#[test]
#[ignore = "soak: boots hosts with their own engines, and waits for an alert"]
fn the_missing_tasks_of_a_preview_wake_nobody() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    let compose = deploy_shop(&cluster)?;
    ctl(&cluster, 0, "node update --availability active n1")?.ok()?;
    ctl(&cluster, 0, &format!("{compose} --preview 7 up -d --with-data"))?.ok()?;

    // Neither the preview's new tasks nor that of the other service have a node.
    for line in [
        "node update --availability pause n1",
        "node update --availability pause n2",
        "service scale -d 7-shop_db=4",
        &format!("service create -d --name homeless {IMAGE}"),
    ] {
        ctl(&cluster, 0, line)?.ok()?;
    }

    wait_listed(&cluster, 0, "alert ls", "homeless")?;
    assert_has(ctl(&cluster, 0, "service ls --filter name=7-shop_db")?.ok()?, "1/4");
    ensure!(!ctl(&cluster, 0, "alert ls")?.ok()?.contains("7-shop"));
    Ok(())
}
