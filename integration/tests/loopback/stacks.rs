//! A stack is validated as a whole, and a redeploy applies only semantic changes.

use anyhow::Result;
use integration::{Cluster, Output};

use crate::commands::{assert_has, ctl};

const SHOP: &str = "
services:
  a:
    image: busybox
    environment: [A=1, B=2]
    ports: ['8200:80', '8201:81']
    networks: [front, back]
    secrets: [key]
    configs: [site]
    deploy: {labels: [swarm.cronjob.enable=true]}
  b: {image: busybox, depends_on: [a]}
networks: {front: , back: }
secrets: {key: {content: first}}
configs: {site: {content: welcome, name: site}}
";

/// Deploys through the second manager, which forwards the requests.
fn deploy(cluster: &Cluster, text: impl AsRef<[u8]>, flags: &str) -> Result<Output> {
    let file = cluster.dir().join("stack.yaml");
    std::fs::write(&file, text)?;
    let line = format!("stack deploy -d --resolve-image never -c {} {flags}", file.display());
    cluster.ctl(1, &line.split_whitespace().collect::<Vec<_>>())
}

fn everything(cluster: &Cluster) -> Result<String> {
    let list = |kind| ctl(cluster, &format!("{kind} ls -q"))?.ok();
    ["service", "network", "secret", "config"].into_iter().map(list).collect()
}

#[test]
fn a_stack_with_a_part_that_is_refused_changes_nothing() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let b = "depends_on: [a]";
    for (good, bad, reason) in [
        (b, "deploy: {replicas: 2000000}", "service shop_b: mode"),
        (b, "ports: ['8200:1']", "published by service shop_a"),
        (b, "ports: ['4700-4800:1/udp']", "4789/udp carries"),
        (b, "hostname: '{{ $$labels.a }}'", "no node can expand"),
        ("secrets: [key]", "depends_on: [b]", "for one another"),
        ("back: ", "back: {ipam: {config: [{subnet: 10.0.0.0/32}]}}", "network shop_back"),
        ("first", "''", "secret shop_key: data"),
        ("welcome", "'{{if 1}}', template_driver: golang", "template in config site"),
        (
            "welcome",
            r#"'{{secret "absent"}}', template_driver: golang"#,
            r#"reads a secret with the target "absent" that the service lacks"#,
        ),
    ] {
        for flags in ["shop", "--dry-run shop"] {
            assert_has(deploy(&cluster, SHOP.replace(good, bad), flags)?.refused(1)?, reason);
        }
    }
    deploy(&cluster, SHOP, "--dry-run shop")?.ok()?;
    assert_eq!(everything(&cluster)?, "");

    deploy(&cluster, SHOP, "shop")?.ok()?;
    assert_has(
        deploy(&cluster, SHOP, "--dry-run other")?.refused(1)?,
        "published by service shop_a",
    );
    let changed = SHOP.replace("A=1", "A=3").replace("first", "second");
    for (good, bad, reason) in [
        (b, "deploy: {mode: global}", "the mode cannot change"),
        ("b: {image: busybox", "c: {image: UPPER", "service shop_c"),
        ("welcome", "bye", "config site exists with another value"),
    ] {
        assert_has(
            deploy(&cluster, changed.replace(good, bad), "--prune shop")?.refused(1)?,
            reason,
        );
    }
    let output = deploy(&cluster, SHOP, "shop")?.ok()?;
    assert_eq!(output, "unchanged service shop_a\nunchanged service shop_b\n");
    Ok(())
}

#[test]
fn redeploy_ignores_formatting_and_versions_changed_secrets() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    deploy(&cluster, SHOP, "shop")?.ok()?;
    let labelled = "service ls -f label=swarm.cronjob.enable --format {{.Labels}}";
    assert_has(ctl(&cluster, labelled)?.ok()?, ",swarm.cronjob.enable=true");

    let same = SHOP
        .replace("A=1, B=2", "B=2, A=1")
        .replace("front, back", "back, front")
        .replace("'8200:80', '8201:81'", "'8201:81', '8200:80'");
    let same = format!("\u{feff}{}", same.replace('\n', "\r\n"));
    let utf16: Vec<_> = same.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let output = deploy(&cluster, utf16, "shop")?.ok()?;
    assert_eq!(output, "unchanged service shop_a\nunchanged service shop_b\n");

    let second = SHOP.replace("first", "second");
    assert_has(
        deploy(&cluster, &second, "shop")?.ok()?,
        "created secret shop_key.v2\nupdated service shop_a",
    );
    assert_has(ctl(&cluster, "service inspect shop_a")?.ok()?, "shop_key.v2");
    assert!(!deploy(&cluster, &second, "shop")?.ok()?.contains("created"));

    // The port of a service that is pruned is free for its successor.
    assert_has(
        deploy(&cluster, SHOP.replace("  a:", "  c:"), "--prune shop")?.ok()?,
        "created secret shop_key.v3",
    );
    ctl(&cluster, "stack rm shop")?.ok()?;
    assert_eq!(ctl(&cluster, "secret ls -q")?.ok()?, "");
    Ok(())
}
