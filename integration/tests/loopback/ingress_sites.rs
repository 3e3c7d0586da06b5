//! Error pages, maintenance, users from secrets, Traefik's dynamic files, and a proxy that hangs.

use anyhow::{Result, ensure};
use integration::{Cluster, Output};

use crate::advice::advice;
use crate::advice::ingress::sh;
use crate::commands::{assert_has, ctl};
use crate::ingress::{PAGE, create_web, curl, wait_output, wait_printed};
use crate::ingress_middleware::{USER, cluster};
use crate::support::reserve_port;

const UP: &str = "up -d --pull never";

fn write(cluster: &Cluster, name: &str, content: &str) -> Result<()> {
    Ok(std::fs::write(cluster.dir().join(name), content)?)
}

/// Runs a command on the project in `NAME.yaml`.
fn compose(cluster: &Cluster, name: &str, command: &str) -> Result<Output> {
    ctl(cluster, &format!("compose -p {name} -f {}/{name}.yaml {command}", cluster.dir().display()))
}

/// Waits until a browser with these flags of curl sees a text at `HOST.localhost`.
fn sees(cluster: &Cluster, host: &str, flags: &str, text: &str) -> Result<()> {
    let words = format!("-i -H 'Accept: text/html' {flags} https://{host}.localhost:18443/");
    wait_printed(cluster, &curl(cluster, 0, &words), text)
}

/// Writes the project `shop`, whose service `web` serves a greeting and has further keys.
fn write_shop(cluster: &Cluster, port: u16, rest: &str) -> Result<()> {
    write(cluster, "index.html", "hello")?;
    let command = format!("busybox httpd -f -p 127.0.0.1:{port} -h {}", cluster.dir().display());
    let service = format!("image: none\n    network_mode: host\n    command: {command}");
    write(cluster, "shop.yaml", &format!("services:\n  web:\n    {service}\n    {rest}"))
}

#[test]
fn the_page_and_the_users_of_a_route_follow_deploys_and_rollbacks() -> Result<()> {
    let Some(cluster) = &cluster(0, "")? else {
        return Ok(());
    };
    let port = reserve_port()?.local_addr()?.port();
    let rest = format!(
        "x-routes: ['web.localhost:{port},basic-auth.secret=staff,error-page=sorry']
    deploy: {{replicas: 0}}
secrets: {{staff: {{file: staff}}}}
configs: {{sorry: {{file: sorry.html}}}}"
    );
    write_shop(cluster, port, &rest)?;
    let up = |users: &str, page: &str| {
        write(cluster, "staff", users)?;
        write(cluster, "sorry.html", page)?;
        compose(cluster, "shop", UP)
    };

    up(&format!("{USER}\r\n"), "first page")?.ok()?;
    sees(cluster, "web", "", "<h1>Login required")?;
    sees(cluster, "web", "-u ann:secret", "first page")?;
    ensure!(!ctl(cluster, "service inspect shop_web")?.ok()?.contains("apr1"));

    assert_has(up("ann:secret", "page")?.refused(1)?, "invalid user in line 1");
    assert_has(up(USER, &"x".repeat(70_000))?.refused(1)?, "larger than 64 KiB");
    let missing = "service update -d --route-add b.localhost:1,error-page=absent shop_web";
    assert_has(ctl(cluster, missing)?.refused(1)?, "config \"absent\" does not exist");

    up(&format!("jo{USER}"), "second page")?.ok()?;
    sees(cluster, "web", "-u joann:secret", "second page")?;
    sees(cluster, "web", "-u ann:secret", "Login required")?;

    assert_has(compose(cluster, "shop", "rollback")?.refused(1)?, "the earlier secret shop_staff");
    let rollback = compose(cluster, "shop", "rollback --accept")?;
    assert_has(rollback.out + &rollback.err, "basic-auth");
    sees(cluster, "web", "-u ann:secret", "first page")
}

#[test]
fn maintenance_outlasts_a_deploy_and_a_stopped_site_does_not_wait() -> Result<()> {
    let Some(mut cluster) = cluster(0, "")? else {
        return Ok(());
    };
    let port = reserve_port()?.local_addr()?.port();
    write_shop(&cluster, port, &format!("x-routes: ['web.localhost:{port}']"))?;
    compose(&cluster, "shop", UP)?.ok()?;

    assert_has(ctl(&cluster, "stack maintenance shop --allow me")?.refused(1)?, "not an address");
    let printed = ctl(&cluster, "stack maintenance shop -m <soon> --allow 127.0.0.9")?.ok()?;
    write_shop(&cluster, port, &format!("x-routes: ['web.localhost:{port},hsts']"))?;
    compose(&cluster, "shop", UP)?.ok()?;
    wait_output(&cluster, "route ls", "via maintenance, hsts")?;
    sees(&cluster, "web", "", "<p>&lt;soon&gt;</p>")?;
    sees(&cluster, "web", "--interface 127.0.0.9", "hello")?;

    let end = advice("until you run `swarmctl stack maintenance --off {stack}`");
    end.printed_in(&printed)?.run(&mut cluster, 0)?;
    sees(&cluster, "web", "", "hello")?;

    // A request that waited for a task would outlast this client, however often it is repeated.
    compose(&cluster, "shop", "stop")?.ok()?;
    sees(&cluster, "web", "-m 5", "Site unavailable")
}

#[test]
fn the_files_of_a_traefik_stack_protect_other_stacks_and_a_typo_closes_none() -> Result<()> {
    const EDGE: &str = "services:
  traefik:
    image: traefik:v3
    ports: ['443:443']
    volumes: ['./dynamic.yml:/dynamic.yml:ro']
    command:
      - --providers.file.filename=/dynamic.yml
      - --entrypoints.websecure.address=:443
      - --entrypoints.websecure.http.middlewares=login@file
";
    let Some(cluster) = &cluster(0, "--traefik-labels")? else {
        return Ok(());
    };
    let port = reserve_port()?.local_addr()?.port();
    let dynamic = format!(
        "http:
  middlewares: {{login: {{basicAuth: {{users: ['{USER}']}}}}}}
  routers: {{nas: {{rule: 'Host(`nas.localhost`)', service: nas}}}}
  services: {{nas: {{loadBalancer: {{servers: [url: 'http://127.0.0.1:{port}']}}}}}}"
    );
    let up = |labels: &str, dynamic: &str| {
        write(cluster, "edge.yaml", &format!("{EDGE}    labels: [{labels}]"))?;
        write(cluster, "dynamic.yml", dynamic)?;
        compose(cluster, "edge", UP)
    };
    assert_has(up("", &dynamic)?.err, "(nas) are not served");

    let router = "traefik.enable=true, 'traefik.http.routers.web.rule=Host(`web.localhost`)'";
    write_shop(cluster, port, &format!("expose: [{port}]\n    labels: [{router}]"))?;
    compose(cluster, "shop", UP)?.ok()?;
    sees(cluster, "web", "", "Login required")?;

    let refusal = up("", "http: [")?.refused(1)?;
    assert_has(&refusal, "service shop_web");
    assert_has(&refusal, "/dynamic.yml is not valid YAML");
    sees(cluster, "web", "-u ann:secret", "hello")?;

    up("traefik.swarmd.file-routes=true", &dynamic.replace("ann:", "bob:"))?.ok()?;
    for host in ["nas", "web"] {
        sees(cluster, host, "-u bob:secret", "hello")?;
        sees(cluster, host, "-u ann:secret", "Login required")?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: waits until a proxy counts as hung"]
fn a_hung_proxy_is_reported_and_replaced() -> Result<()> {
    let Some(cluster) = &cluster(0, "")? else {
        return Ok(());
    };
    let port = reserve_port()?.local_addr()?.port();
    create_web(cluster, port, "")?;
    wait_printed(cluster, &curl(cluster, 0, PAGE), "for=127.")?;

    sh(cluster, "kill -STOP $(cat $(find . -path '*/proxy/*.pid'))")?;
    wait_output(cluster, "ingress status", "the proxy does not answer")?;
    wait_printed(cluster, &curl(cluster, 0, PAGE), "for=127.")?;
    wait_output(cluster, "ingress status", "ready")
}
