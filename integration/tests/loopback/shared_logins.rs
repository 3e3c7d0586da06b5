//! Which login service a route asks, its grants, and the keys in rules, as users see them.

use std::collections::BTreeSet;

use anyhow::Result;
use integration::{Cluster, Problems, expect_problems};

use crate::advice::advice;
use crate::advice::ingress::sh;
use crate::commands::{assert_has, ctl};
use crate::ingress::{curl, enable, wait_output, wait_printed};
use crate::support::reserve_port;
use crate::users::Site;

#[test]
fn a_login_service_is_granted_and_the_stack_is_taken_back() -> Result<()> {
    expect_problems(&[Problems::Routes, Problems::Tasks]);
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
fn a_new_deployer_of_a_running_stack_can_start_afresh() -> Result<()> {
    let mut site = Site::new()?;
    site.ok("root user token ci > ci.token; root stack grant shop --host a.internal")?;
    site.eventually("as ci service create -d --no-resolve-image --name shop_web busybox")?;

    let add = "root user add ann --role deployer --stack shop 2>&1";
    let added = site.ok(&format!("root user rm ci; {add}; root user rm ann"))?;
    assert_has(&added, "a.internal");
    let disown = advice("remove the user, run `swarmctl stack grant {name} --disown`");
    disown.printed_in(&added)?.run(&mut site.cluster, 1)?;

    let added = site.ok(add)?;
    assert!(!added.contains("also gets") && !added.contains("a.internal"), "{added}");
    Ok(())
}

const UP: &str = "up -d --pull never";

/// Runs a compose command on a project with this file, and returns all that it prints.
fn compose(cluster: &Cluster, project: &str, file: &str, command: &str) -> Result<String> {
    let path = cluster.dir().join("compose.yaml");
    std::fs::write(&path, file)?;
    let output = ctl(cluster, &format!("compose -p {project} -f {} {command}", path.display()))?;
    let warnings = output.err.clone();
    Ok(output.ok()? + &warnings)
}

#[test]
#[ignore = "soak: deploys many times"]
fn a_namesake_never_gets_the_logins_of_a_site_that_is_deployed_again() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    enable(&cluster, "")?;
    ctl(&cluster, "network create proxy")?.ok()?;

    // Host processes cannot join a network, so these services have no tasks.
    let file = |name: &str, keys: &str| {
        format!(
            "{{services: {{{name}: {{image: none, command: ['true'], networks: [proxy], \
             deploy: {{replicas: 0}}{keys}}}}}, networks: {{proxy: {{external: true}}}}}}"
        )
    };
    let site = |host: &str| {
        file("web", &format!(", x-routes: ['web.localhost:80,forward-auth=http://{host}/']"))
    };
    let login = file("auth", "");

    compose(&cluster, "sso", &login, UP)?;
    let refusal = compose(&cluster, "wiki", &site("auth"), UP).expect_err("nothing is guessed");
    assert_has(format!("{refusal:#}"), "cannot be assumed to mean service sso_auth");

    // A confirmation outlasts its label.
    let confirmed =
        site("auth").replace("x-routes", "labels: {swarmctl.login.auth: sso_auth}, x-routes");
    compose(&cluster, "wiki", &confirmed, UP)?;
    compose(&cluster, "wiki", &site("auth"), UP)?;
    wait_output(&cluster, "route ls --format {{.Login}}", "sso_auth")?;

    compose(&cluster, "other", &login, UP)?;
    wait_output(&cluster, "alert ls", "not other_auth")?;
    let routes = advice("`swarmctl route ls` shows every login service")
        .printed_in(&ctl(&cluster, "alert ls --format {{.Hint}}")?.ok()?)?
        .run(&mut cluster, 0)?;
    assert_has(routes, "web.localhost");

    compose(&cluster, "sso", &login, "down")?;
    compose(&cluster, "wiki", &site("auth"), "down")?;
    assert_has(compose(&cluster, "wiki", &site("auth"), UP)?, "there is no service \"sso_auth\"");
    wait_output(&cluster, "route ls --format {{.Login}}", "sso_auth")?;

    compose(&cluster, "wiki", &site("other_auth"), UP)?;
    wait_output(&cluster, "route ls --format {{.Login}}", "other_auth")?;
    assert!(!ctl(&cluster, "alert ls")?.out.contains("route-login"));
    Ok(())
}

#[test]
fn a_short_name_means_the_service_of_the_file_that_is_not_deployed_yet() -> Result<()> {
    let Some(cluster) = crate::ingress_middleware::cluster(0, "")? else {
        return Ok(());
    };
    let (web, auth) = (reserve_port()?, reserve_port()?);
    let (web, auth) = (web.local_addr()?.port(), auth.local_addr()?.port());
    sh(&cluster, "mkdir www; echo private >www/index.html")?;
    let serve = |port: u16| {
        format!("busybox httpd -f -p 127.0.0.1:{port} -h {}/www", cluster.dir().display())
    };
    let visit = curl(&cluster, 0, "https://web.localhost:18443/");

    // The namesake would let everybody in.
    ctl(&cluster, &format!("service create --name auth none {}", serve(auth)))?.ok()?;
    let file = format!(
        "services:
  auth: {{image: none, network_mode: host, command: {}}}
  web:
    image: none
    network_mode: host
    command: {}
    x-routes: ['web.localhost:{web},forward-auth=http://auth:{auth}/']
",
        serve(auth),
        serve(web)
    );

    let printed = compose(&cluster, "wiki", &file, &format!("{UP} web"))?;
    assert_has(printed, "there is no service \"wiki_auth\"");
    wait_printed(&cluster, &visit, "service did not answer")?;

    ctl(&cluster, "service rm auth")?.ok()?;
    assert_has(compose(&cluster, "wiki", &file, UP)?, "login by wiki_auth");
    wait_printed(&cluster, &visit, "private")
}

#[test]
fn a_viewer_reads_no_key_of_a_rule() -> Result<()> {
    expect_problems(&[Problems::Routes]);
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
