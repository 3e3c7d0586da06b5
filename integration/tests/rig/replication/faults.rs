//! Power cuts, partitions, pauses, moves and reboots.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::shop::{DATA, MANAGERS, Pair, SLOW, Shop, project};
use crate::backups::assert_has;
use crate::git::run_script;
use crate::node_loss::advice;

const SURVIVES: &str = "shop survives the loss of any one machine.";

/// The longest pause of a machine that must do no harm.
const PAUSE: Duration = Duration::from_secs(8);

/// A node with a stopped engine is down after 30 s. A primary that is down for any other reason
/// gets another minute while the standby reaches it.
const STOPPED_ENGINE_MAX: Duration = Duration::from_secs(80);

/// Deploys the project, and follows the verdict's advice until nothing prevents its survival.
fn deploy_until_it_survives(shop: &Shop) -> Result<()> {
    let messages = shop.deploy(&project(""))?;
    assert_has(&messages, "shop would not survive the loss of a machine:\n");
    assert_has(&messages, "  - name shop.internal fails with the node that it points at\n");
    ensure!(messages.matches("\n    hint: ").count() == 1, "{messages}");

    let add = advice("a floating address with `swarmctl ingress address add ADDRESS`", &messages)?;
    shop.run(&add.replace("ADDRESS", &shop.cluster.rig()?.address(100)))?;
    shop.await_two_copies()?;
    assert_has(shop.run("compose -p shop status")?, SURVIVES);
    Ok(())
}

/// A service without data needs only its image. The verdict is repeated in short.
fn deploy_a_neighbor(shop: &Shop) -> Result<()> {
    let file = shop.cluster.dir().join("blog.yaml");
    let deploy = |keys: &str| {
        let service = format!("image: busybox, command: sleep 900, stop_signal: SIGKILL, {keys}");
        std::fs::write(&file, format!("services: {{web: {{{service}}}}}"))?;
        let output = shop.ctl(&format!("compose -p blog -f {} up -d", file.display()))?;
        ensure!(output.code == 0 && !output.out.contains("survive"), "{}", output.out);
        Ok(output.err)
    };

    let messages = deploy("pull_policy: never")?;
    assert_has(&messages, "service blog_web needs image busybox, which it never pulls");
    let push = advice("in the cluster with `swarmctl image push IMAGE`", &messages)?;

    let messages = deploy("pull_policy: never, hostname: a")?;
    let status = advice("`swarmctl compose -p {project} status` says why", &messages)?;
    assert_has(shop.run(&status)?, "needs image busybox");

    run_script(&shop.cluster, &format!("swarmctl {}", push.replace("IMAGE", "busybox")))?;
    ensure!(deploy("")?.ends_with("\nblog survives the loss of any one machine.\n"));
    shop.run("compose -p blog down").map(drop)
}

/// The standby must have the image of the tasks before it is needed, and says so if it cannot.
fn lose_the_image_of_the_standby(shop: &Shop) -> Result<()> {
    let Pair { primary, standby } = shop.pair(DATA)?;
    let rig = shop.cluster.rig()?;
    let tag = |node: usize| rig.docker(node + 1, &["tag", "postgres:test", "postgres:new"])?.ok();
    let renamed = project("").replacen("postgres:test", "postgres:new", 1);

    tag(primary)?;
    let messages = shop.deploy(&renamed)?;
    assert_has(&messages, "cannot get the image of a task");
    assert_has(shop.run("alert ls")?, "cannot get the image of a task");

    (0..MANAGERS).filter(|node| *node != primary).try_for_each(|node| tag(node).map(drop))?;
    (1..=MANAGERS).try_for_each(|host| rig.flush(host))?;
    shop.cluster.wait(&format!("node {standby} to find the image"), SLOW, |_| {
        Ok(shop.ask(&["compose", "-p", "shop", "status"])?.contains(SURVIVES).then_some(()))
    })
}

fn lose_the_standby(shop: &mut Shop) -> Result<()> {
    let Pair { primary, standby } = shop.pair(DATA)?;
    let containers = shop.database_on(primary)?;
    shop.cut_power(standby)?;
    shop.check("the loss of the standby")?;
    ensure!(shop.database_on(primary)? == containers, "the database was restarted");

    // Neither the verdict nor the alerts pretend that there are two copies.
    assert_has(shop.run("compose -p shop status")?, "shop_data stops: it has one current copy");
    assert_has(shop.run("alert ls")?, "it has one current copy");
    shop.power_on(standby)
}

/// The primary keeps running behind the partition, and must not complete a write there.
fn cut_the_primary_off(shop: &mut Shop) -> Result<()> {
    let Pair { primary, standby } = shop.pair(DATA)?;
    let container = shop.database_on(primary)?.concat();
    shop.avoid(primary);
    let rig = shop.cluster.rig()?;
    rig.isolate(primary + 1)?;

    let marker = shop.cluster.dir().join("acknowledged-alone").display().to_string();
    let insert = format!("docker exec {container} psql -c 'insert into orders values (-1)'");
    let script = format!("({insert} && touch {marker}) </dev/null >/dev/null 2>&1 &");
    rig.on(primary + 1, &["sh", "-c", &script])?;

    shop.cluster
        .wait("the failover", SLOW, |_| Ok((shop.pair(DATA)?.primary == standby).then_some(())))?;
    shop.await_orders()?;
    rig.heal()?;
    shop.await_two_copies()?;
    shop.check("a partition of the primary")?;

    ensure!(!std::path::Path::new(&marker).exists(), "the old primary has acknowledged a row");
    ensure!(!shop.database_on(primary)?.contains(&container), "its database still runs");
    Ok(())
}

/// A machine that stalls is taken for lost. That may cost a failover, but no order and no copy.
fn pause(shop: &mut Shop, node: usize, step: &str) -> Result<()> {
    shop.avoid(node);
    shop.cluster.rig()?.freeze(node + 1)?;
    sleep(PAUSE);
    shop.cluster.rig()?.heal()?;

    shop.await_orders()?;
    shop.await_two_copies()?;
    shop.check(step)
}

fn compare_copies(shop: &Shop) -> Result<()> {
    let verify = |volume: &String| shop.run(&format!("volume replication verify {volume}"));
    shop.volumes()?.iter().try_for_each(|volume| verify(volume).map(drop))
}

#[test]
#[ignore = "soak: three hosts lose power, their network and time under PostgreSQL"]
fn a_project_with_the_one_line_survives_the_loss_of_any_machine() -> Result<()> {
    let Some(mut shop) = Shop::prepare(MANAGERS)? else {
        return Ok(());
    };
    deploy_until_it_survives(&shop)?;
    shop.check("the first deploy")?;
    deploy_a_neighbor(&shop)?;
    lose_the_image_of_the_standby(&shop)?;

    shop.fail_over("the loss of the primary")?;
    lose_the_standby(&mut shop)?;
    cut_the_primary_off(&mut shop)?;

    let Pair { primary, .. } = shop.pair(DATA)?;
    pause(&mut shop, primary, "a pause of the primary")?;
    let Pair { standby, .. } = shop.pair(DATA)?;
    pause(&mut shop, standby, "a pause of the standby")?;
    compare_copies(&shop)
}

#[test]
#[ignore = "soak: waits until a node without its engine counts as down"]
fn a_stopped_engine_fails_over_as_soon_as_its_node_is_down() -> Result<()> {
    let Some(mut shop) = Shop::prepare(MANAGERS)? else {
        return Ok(());
    };
    shop.deploy(&project(""))?;
    shop.await_two_copies()?;
    shop.check("the first deploy")?;
    let Pair { primary, standby } = shop.pair(DATA)?;
    shop.avoid(primary);

    // The containers outlive their engine, so the old database takes orders until the failover.
    let stopped_at = Instant::now();
    shop.cluster.rig()?.kill_engine(primary + 1)?;
    shop.cluster
        .wait("the database on the standby", SLOW, |_| Ok(shop.database_on(standby)?.pop()))?;

    let outage = stopped_at.elapsed();
    println!("== the database has started on the standby after {outage:.1?}");
    ensure!(outage < STOPPED_ENGINE_MAX, "the failover has taken {outage:.1?}");
    shop.check("a stopped engine")?;

    shop.cluster.rig()?.start_engine(primary + 1)?;
    shop.await_two_copies()?;
    ensure!(shop.database_on(primary)?.is_empty(), "the old database still runs");
    shop.check("the return of the engine")
}

#[test]
#[ignore = "soak: moves PostgreSQL between three hosts, and reboots them"]
fn replicated_volumes_keep_their_orders_through_moves_and_reboots() -> Result<()> {
    let Some(mut shop) = Shop::prepare(MANAGERS)? else {
        return Ok(());
    };
    // Nothing grows here, so this is the test that has the product's own file system everywhere.
    shop.cluster.rig()?.keep_ext4()?;
    shop.deploy(&project(""))?;
    shop.check("the first deploy")?;

    let Pair { primary, standby } = shop.pair(DATA)?;
    let third = (0..MANAGERS).find(|node| ![primary, standby].contains(node)).unwrap_or_default();
    shop.run(&format!("volume move {DATA} {}", shop.cluster.node(third).name))?;
    shop.check("a move to the third node")?;
    ensure!(shop.pair(DATA)?.primary == third);
    shop.fail_over("a failover after the move")?;

    let drained = shop.cluster.node(shop.pair(DATA)?.primary).name.clone();
    shop.run(&format!("node drain {drained}"))?;
    shop.check("a drain of the primary")?;
    shop.run(&format!("node update --availability active {drained}"))?;
    shop.await_two_copies()?;

    for node in 0..MANAGERS {
        shop.avoid(node);
        shop.cluster.allow_reboots(shop.via, node)?;
        let name = shop.cluster.node(node).name.clone();
        shop.cluster.reboot(shop.via, &[&name])?.ok()?;
        shop.check(&format!("the reboot of {name}"))?;
    }
    shop.await_two_copies()?;
    compare_copies(&shop)
}
