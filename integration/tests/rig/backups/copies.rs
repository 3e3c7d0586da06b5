//! Drills and previews with data: they start from real backups, and reach nothing.

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use super::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::support::{IMAGE, cluster};

/// The command passes only on the data of the backup, and only if both nodes are out of reach.
const SHOP: &str = r#"
name: shop
x-preview: {basic-auth.secret: reviewers}
x-drill:
  service: web
  command: grep -q backed-up /www/index.html && ! nc -w 2 FIRST 80 && ! nc -w 2 SECOND 80
services:
  web:
    image: IMAGE
    pull_policy: never
    command: [httpd, -f, -p, "8000", -h, /www]
    stop_signal: SIGKILL
    volumes: ["www:/www"]
    x-routes: ["shop.internal:8000"]
volumes:
  www: {x-backup: disk}
"#;

/// The user `ann`, whose password is `password`.
const USERS: &str = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n";

/// The host that runs the project.
const WORKER: usize = 2;

/// Deploys `shop` on the worker, backs it up, and then changes its data. Returns its file too.
fn shop() -> Result<Option<(Cluster, String)>> {
    if program_or_skip("restic")?.is_none() {
        return Ok(None);
    }
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(None);
    };

    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let [first, second] = [cluster.rig()?.address(1), cluster.rig()?.address(2)];
    let text = SHOP.replace("IMAGE", IMAGE).replace("FIRST", &first).replace("SECOND", &second);
    let compose = format!("compose -f {}", file(&cluster, "compose.yaml", &text)?);
    for line in [
        &format!("backup target add disk {} --cron=@yearly", store.display()),
        &format!("secret create shop_reviewers {}", file(&cluster, "users", USERS)?),
        "ingress enable",
        "node update --availability pause n1",
        &format!("{compose} up -d"),
    ] {
        ctl(&cluster, 0, line)?.ok()?;
    }

    wait_listed(&cluster, 0, "backup status --format={{.Volume}}={{.Status}}", "shop_www=ok")?;
    write(&cluster, "backed-up")?;
    ctl(&cluster, 0, "volume backup shop_www")?.ok()?;
    write(&cluster, "live")?;
    Ok(Some((cluster, compose)))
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

#[test]
#[ignore = "soak: runs two drills"]
fn a_drill_passes_on_the_backup_and_fails_on_one_without_the_data() -> Result<()> {
    let Some((cluster, _)) = shop()? else {
        return Ok(());
    };

    assert_has(ctl(&cluster, 0, "backup drill shop")?.ok()?, "the restore took");
    assert_has(ctl(&cluster, 0, "backup status")?.ok()?, "restored in");
    assert_only_production_is_left(&cluster)?;

    ctl(&cluster, 0, "volume backup shop_www")?.ok()?;
    let refusal = ctl(&cluster, 0, "backup drill shop")?.refused(1)?;
    assert_has(refusal, "the command has exited with code 1");
    assert_has(ctl(&cluster, 0, "cluster status")?.err, "the drill of project shop has failed");
    assert_only_production_is_left(&cluster)
}

/// Returns the addresses at which a container reaches port 80, where the proxies listen.
fn reached(cluster: &Cluster, service: &str) -> Result<String> {
    let rig = cluster.rig()?;
    let listed = rig.on(WORKER, &["ip", "-o", "address", "show"])?;
    let addresses = listed.lines().filter_map(|line| {
        let words: Vec<_> = line.split_whitespace().collect();
        let address = words.get(3)?.split('/').next()?;
        (words[1] != "lo").then(|| address.to_owned())
    });
    let all: Vec<_> = addresses.chain([rig.address(1)]).collect();

    // A link-local address is tried on each interface.
    let script = format!(
        "for a in {}; do case $a in fe80*) t=$(ls /sys/class/net | sed \"s/^/$a%/\");; *) t=$a;; \
         esac; for b in $t; do (nc -w 2 $b 80 </dev/null >/dev/null 2>&1 && echo $b) & \
         done; done; wait",
        all.join(" ")
    );
    exec(cluster, WORKER, service, &["sh", "-c", &script])
}

fn assert_served_but_isolated(cluster: &Cluster) -> Result<()> {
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

    ensure!(!reached(cluster, "shop_web")?.is_empty(), "the probe cannot succeed");
    assert_eq!(reached(cluster, "7-shop_web")?, "");
    Ok(())
}

#[test]
#[ignore = "soak: reboots a host"]
fn a_preview_with_data_answers_but_reaches_nothing_even_after_a_reboot() -> Result<()> {
    let Some((mut cluster, compose)) = shop()? else {
        return Ok(());
    };
    for line in [
        "user add ci --role deployer --stack shop",
        "stack grant shop --preview-domain pr.internal --preview-data",
        &format!("{compose} --preview 7 up -d --with-data"),
    ] {
        ctl(&cluster, 0, line)?.ok()?;
    }
    assert_served_but_isolated(&cluster)?;

    cluster.cut_power(WORKER - 1)?;
    cluster.power_on(WORKER - 1)?;
    assert_served_but_isolated(&cluster)?;

    cluster.rig()?.on(WORKER, &["nft", "delete", "table", "inet", "swarmd-sealed"])?;
    cluster.wait("the filter to return", SLOW, |cluster| {
        Ok(reached(cluster, "7-shop_web")?.is_empty().then_some(()))
    })?;

    ctl(&cluster, 0, &format!("{compose} --preview 7 down"))?.ok()?;
    assert_only_production_is_left(&cluster)
}
