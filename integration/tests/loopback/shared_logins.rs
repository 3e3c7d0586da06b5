//! Grants of a login service, and the keys in rules, as users see them through a follower.

use std::collections::BTreeSet;

use anyhow::Result;
use integration::Cluster;

use crate::advice::ingress::sh;
use crate::commands::assert_has;
use crate::ingress::{enable, wait_printed};
use crate::support::reserve_port;
use crate::users::Site;

#[test]
fn a_login_service_is_granted_and_the_stack_is_taken_back() -> Result<()> {
    let site = Site::new()?;
    site.ok("root user token ci > ci.token; root stack grant shop --host a.internal")?;
    let create = "as ci service create -d --no-resolve-image --name shop_web \
                  --route a.internal:80,forward-auth=http://other/ busybox";
    site.refuses(create, "grant it with --login")?;

    assert_has(site.ok("root stack grant shop --login other")?, "login other");
    site.ok(create)?;
    assert_has(site.ok("root stack grant shop --login-rm other 2>&1")?, "is no longer served");

    site.refuses("root stack grant shop --disown", "still has the deployer ci")?;
    assert_has(site.ok("root user rm ci; root stack grant shop --disown 2>&1")?, "is now served");
    Ok(())
}

#[test]
fn a_viewer_reads_no_key_of_a_rule() -> Result<()> {
    let site = Site::new()?;
    site.ok("root user token eye > eye.token")?;
    let route = r#"a.internal:80,match="Header(`X-Key`, `sesame`)""#;
    site.ok(&format!("root service update -d --route-add '{route}' other"))?;
    assert_has(site.ok("root route ls --no-trunc")?, "sesame");

    for command in ["route ls --no-trunc", "service inspect other", "alert ls --format json"] {
        let shown = site.run(&format!("as eye {command}"))?.out;
        assert!(shown.contains("X-Key") && !shown.contains("sesame"), "{command}: {shown}");
    }
    Ok(())
}

#[test]
fn metrics_show_no_key_of_a_rule_and_no_series_twice() -> Result<()> {
    let port = reserve_port()?;
    let address = port.local_addr()?.to_string();
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(1, 0, &["--metrics-addr", &address])?;
    enable(&cluster, "")?;

    let route = |key: &str| {
        format!(r#"--route=a.localhost:80,match="Header(`X-Key`, `{key}`) && PathRegexp(`\d`)""#)
    };
    let [first, second] = ["sesame-1", "sesame-2"].map(route);
    cluster
        .ctl_ok(0, &["service", "create", "-d", "--replicas=0", &first, &second, "none", "true"])?;

    let scrape = format!("curl -s --noproxy '*' {address}/metrics");
    for name in ["requests_total", "certificate_expiry_timestamp_seconds"] {
        wait_printed(&cluster, &scrape, &format!("swarm_route_{name}{{route=\"a.localhost"))?;
    }

    let metrics = sh(&cluster, &scrape)?;
    let mut seen = BTreeSet::new();
    for line in metrics.lines().filter(|line| line.contains("X-Key")) {
        assert_has(line, r"Header(`X-Key`, `<hidden>`) && PathRegexp(`\\d`)");
        assert!(seen.insert(line), "{line}");
    }
    Ok(())
}
