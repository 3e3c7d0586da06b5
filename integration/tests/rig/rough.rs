//! A cluster in which nothing is uniform: see [`cluster`]. Each test creates its own, so that a
//! failure repeats only one scenario.

mod cluster;

use std::fs;

use anyhow::{Result, ensure};
use integration::{S3Server, program_or_skip};

use self::cluster::{AHEAD, HOME, HOSTS, MANAGERS, Rough, eventually};
use crate::sites::world::{check_page, site};
use crate::tutorial::{self, FLOATING, Machines};

/// The volume is at home, and the database on the machine whose clock is ahead. The drill passes
/// only on the data of the backup, with a large answer across the router, and in a sealed network.
const SHOP: &str = r#"
x-backup: offsite
x-preview: {basic-auth.secret: reviewers}
x-drill:
  service: web
  command: >-
    grep -q backed-up /www/index.html && test $$(wget -qO- db/big | wc -c) = 300000
    && ! nc -w 2 198.18.0.1 80
x-common: &common {image: busybox, pull_policy: never, stop_signal: SIGKILL}
services:
  web:
    <<: *common
    command: [httpd, -f, -p, "8000", -h, /www]
    volumes: ["www:/www"]
    x-routes: ["shop.internal:8000"]
    deploy: {placement: {constraints: [node.hostname==m4]}}
  db:
    <<: *common
    command: [sh, -c, "yes | head -c 300000 > /data/big; exec httpd -f -h /data"]
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname==m2]}}
volumes: {www: {}, data: {}}
"#;

/// The user `ann`, whose password is `password`.
const REVIEWERS: &str = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";

/// A service with a volume on every machine.
const NOTES: &str = "  notes:
    image: busybox
    stop_signal: SIGKILL
    command: [sleep, '9999']
    volumes: ['notes:/notes']
    deploy: {mode: global}
volumes: {notes: {x-backup: false}}
";

/// Returns the containers of the sites.
fn containers(rough: &Rough) -> Result<Vec<String>> {
    let list = ["docker", "ps", "-q", "--filter", "name=sites_"];
    HOSTS.iter().map(|host| rough.lab.rig.on(*host, &list)).collect()
}

/// Runs a script in the task of a service on a machine, once there is one.
fn run_in(rough: &Rough, host: usize, service: &str, script: &str) -> Result<String> {
    let exec = format!("docker exec $(docker ps -q --filter name=^{service}) sh -c '{script}'");
    eventually(&format!("{service} on m{host}"), || {
        Ok(rough.lab.rig.on(host, &["sh", "-c", &exec])?.trim().to_owned())
    })
}

#[test]
#[ignore = "soak: upgrades four machines one by one"]
fn nodes_of_the_last_release_work_beside_upgraded_ones() -> Result<()> {
    cluster::run(|rough| {
        rough.wait_for_overlay(&HOSTS)?;
        let before = containers(rough)?;

        // The worker is newer than two managers, and the last of them is older than its leader.
        for host in [AHEAD, HOME, 1] {
            rough.sh(&format!("swarmctl machine upgrade m{host}"))?;
            rough.wait_for_routes(&MANAGERS)?;
            rough.wait_for_overlay(&HOSTS)?;

            let front = site(&format!("front{host}"), "constraints: [node.role==manager]");
            rough.deploy(&format!("after{host}"), &format!("services:\n{front}"))?;
        }

        rough.upgrade()?;
        assert_eq!(containers(rough)?, before);
        rough.wait_for_health()
    })
}

#[test]
#[ignore = "soak: the whole tutorial on four machines"]
fn the_tutorial_leads_to_a_restored_site() -> Result<()> {
    if !tutorial::prepare()? {
        return Ok(());
    }

    cluster::run(|rough| {
        rough.upgrade()?;
        tutorial::follow_and_check(&rough.lab, Machines::Clustered)?;

        // The tutorial leaves the first machine off.
        rough.wait_for_connections(&HOSTS[1..])
    })
}

/// Deploys `shop`, and leaves `backed-up` in its newest backup and `live` in its volume.
fn deploy_shop(rough: &Rough, s3: &S3Server) -> Result<()> {
    fs::write(rough.lab.dir().join("s3.env"), S3Server::CREDENTIALS.join("\n"))?;
    rough.sh(&format!(
        "swarmctl backup target add offsite {} --credentials-file s3.env --cron=@yearly
         echo '{REVIEWERS}' | swarmctl secret create shop_reviewers -",
        s3.location
    ))?;
    rough.deploy("shop", SHOP)?;
    let statuses = "swarmctl backup status --format {{.Volume}}={{.Status}}";
    rough.wait_until(&format!("test $({statuses} | grep -c '^shop_.*=ok') = 2"))?;

    run_in(rough, HOME, "shop_web", "echo backed-up > /www/index.html; sync")?;
    rough.sh("swarmctl volume backup shop_www; swarmctl volume backup shop_data")?;
    run_in(rough, HOME, "shop_web", "echo live > /www/index.html").map(drop)
}

fn open_and_close_a_preview(rough: &Rough) -> Result<()> {
    let compose = "swarmctl compose -p shop -f shop.yaml --preview 7";
    rough.sh(&format!(
        "swarmctl user add ci --role deployer --stack shop
         swarmctl stack grant shop --preview-domain pr.internal --preview-data
         {compose} up -d --with-data"
    ))?;

    for host in MANAGERS {
        let resolve = format!("7-shop.pr.internal:443:{}", rough.lab.rig.address(host));
        let curl = format!("curl --noproxy '*' -sik -m 20 --resolve {resolve}");
        let url = "https://7-shop.pr.internal/";
        rough.wait_until(&format!("{curl} -u ann:password {url} | grep backed-up"))?;
        rough.sh(&format!("{curl} {url} | grep 'HTTP.* 401'"))?;
    }

    let database = run_in(rough, HOME, "7-shop_web", "wget -qO- db/big | wc -c")?;
    assert_eq!(database, "300000");
    let leave = "nc -w 2 198.18.0.1 80 </dev/null && echo open || echo sealed";
    assert_eq!(run_in(rough, HOME, "7-shop_web", leave)?, "sealed");
    assert_eq!(run_in(rough, HOME, "shop_web", leave)?, "open");

    rough.sh(&format!("{compose} down")).map(drop)
}

#[test]
#[ignore = "soak: runs a drill and a preview on four machines"]
fn a_drill_and_a_preview_span_the_router() -> Result<()> {
    if program_or_skip("weed")?.is_none() {
        return Ok(());
    }

    cluster::run(|rough| {
        rough.upgrade()?;
        let s3 = S3Server::start(&rough.lab.rig, &rough.lab.dir().join("s3"))?;
        deploy_shop(rough, &s3)?;

        let drill = rough.sh("swarmctl backup drill shop")?;
        ensure!(drill.contains("the restore took"), "{drill}");
        open_and_close_a_preview(rough)?;

        assert_eq!(run_in(rough, HOME, "shop_web", "cat /www/index.html")?, "live");
        for (host, volume) in [(AHEAD, "shop_data"), (HOME, "shop_www")] {
            assert_eq!(rough.lab.rig.on(host, &["docker", "volume", "ls", "-q"])?.trim(), volume);
        }
        rough.wait_for_health()
    })
}

/// Waits until a visitor gets the page of `front` at the floating address.
fn wait_for_front(rough: &Rough) -> Result<()> {
    let url = format!("http://{}/", rough.lab.rig.address(FLOATING));
    let curl = ["curl", "--noproxy", "*", "-fsS", "-m", "10", "-H", "Host: front.test", &url];
    eventually("the site at its floating address", || {
        check_page(&rough.lab.rig.client(&curl)?, "front")
    })
}

/// Cuts the power of a machine that runs the only replica of the site, and switches it on again.
fn lose_and_regain(rough: &Rough, host: usize) -> Result<()> {
    let others: Vec<_> = HOSTS.into_iter().filter(|other| *other != host).collect();
    rough.sh(&format!(
        "swarmctl node update --label-add front=yes m{host}
         for other in {}; do swarmctl node update --label-add front=no m$other; done",
        others.iter().map(usize::to_string).collect::<Vec<_>>().join(" ")
    ))?;
    run_in(rough, host, "site_front", "true")?;
    rough.sh("for node in $(swarmctl node ls -q); do
                swarmctl node update --label-add front=yes $node
              done")?;
    run_in(rough, host, "site_notes", &format!("echo m{host} > /notes/note; sync"))?;

    rough.lab.rig.cut_power(host)?;
    wait_for_front(rough)?;
    rough.wait_until(&format!("swarmctl node ls | grep 'm{host} .*Down'"))?;
    rough.wait_for_connections(&others)?;

    rough.lab.power_on(host)?;
    rough.wait_for_connections(&HOSTS)?;
    assert_eq!(run_in(rough, host, "site_notes", "cat /notes/note")?, format!("m{host}"));
    rough.wait_until("swarmctl cluster status | grep 'can lose 1 manager'").map(drop)
}

#[test]
#[ignore = "soak: cuts the power of four machines in turn"]
fn a_site_survives_a_power_cut_of_each_machine() -> Result<()> {
    cluster::run(|rough| {
        rough.upgrade()?;
        let front = site("front", "constraints: [node.labels.front!=no]");
        rough.deploy("site", &format!("services:\n{front}{NOTES}"))?;
        rough.sh(&format!("swarmctl ingress address add {}", rough.lab.rig.address(FLOATING)))?;
        wait_for_front(rough)?;

        HOSTS.into_iter().try_for_each(|host| lose_and_regain(rough, host))?;
        rough.wait_for_health()
    })
}
