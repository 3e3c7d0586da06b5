//! Protected routes and Traefik's labels, with real clients in front of host processes.

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Problems, expect_problems, program_or_skip};

use crate::advice::ingress::sh;
use crate::commands::{assert_has, ctl};
use crate::ingress::{PAGE, create_web, curl, enable, wait_output, wait_printed};
use crate::support::reserve_port;

/// The user `ann` with the password `secret`.
pub(crate) const USER: &str = "ann:$apr1$Zx81.q/k$XWiqDdqs7hoDBkYeNEPuV0";

pub(crate) fn cluster(workers: usize, flags: &str) -> Result<Option<Cluster>> {
    if program_or_skip("busybox")?.is_none() {
        return Ok(None);
    }
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, workers)?;
    enable(&cluster, flags)?;
    Ok(Some(cluster))
}

fn protect(cluster: &Cluster, port: u16, keys: &str) -> Result<integration::Output> {
    let line = format!("service update -d --route-add web.localhost:{port},{keys} web");
    ctl(cluster, &line)
}

#[test]
fn a_protection_that_an_update_drops_stays_until_the_old_task_is_gone() -> Result<()> {
    let Some(cluster) = cluster(0, "")? else {
        return Ok(());
    };
    let (old, new) = (reserve_port()?, reserve_port()?);
    let (old, new) = (old.local_addr()?.port(), new.local_addr()?.port());
    let request = |words: &str| curl(&cluster, 0, &format!("{words} {PAGE}"));
    create_web(&cluster, old, "")?;
    wait_printed(&cluster, &request(""), "for=127.")?;
    protect(&cluster, old, &format!("basic-auth={USER}"))?.ok()?;
    wait_printed(&cluster, &request(""), "a login is required")?;

    // The new task never becomes ready. The second route shows when the proxy has the new table.
    let (open, marker) = (
        format!("--route-add=web.localhost:{new}"),
        "--route-add=web.localhost/marker,redirect=other.localhost",
    );
    let update = ["service", "update", "-d", "--accept", &open, marker, "--args=sleep 600", "web"];
    cluster.ctl_ok(0, &update)?;
    let marked = curl(&cluster, 0, "-i https://web.localhost:18443/marker");
    wait_printed(&cluster, &marked, "other.localhost")?;
    assert_has(sh(&cluster, &request(""))?, "a login is required");
    assert_has(sh(&cluster, &request("-u ann:secret"))?, "for=127.");

    // Without new tasks, it ends at once.
    ctl(&cluster, "service rollback -q web")?.ok()?;
    assert_has(
        protect(&cluster, old, "compress")?.refused(1)?,
        "no longer protected by basic-auth",
    );
    protect(&cluster, old, "compress --accept")?.ok()?;
    wait_printed(&cluster, &request(""), "for=127.")
}

#[test]
fn a_new_login_names_the_entry_node_whose_daemon_is_gone() -> Result<()> {
    let Some(mut cluster) = cluster(1, "")? else {
        return Ok(());
    };
    let port = reserve_port()?.local_addr()?.port();
    create_web(&cluster, port, "--constraint node.role==manager")?;
    wait_printed(&cluster, &curl(&cluster, 1, PAGE), "for=127.")?;
    cluster.kill(1)?;

    let update = format!("service update --route-add web.localhost:{port},basic-auth={USER} web");
    let warnings = ctl(&cluster, &update)?.err;
    assert_has(&warnings, &format!("entry node {} is not connected", cluster.node(1).name));
    assert_eq!(warnings.matches("is not connected").count(), 1, "{warnings}");
    Ok(())
}

#[test]
fn forward_authentication_finds_a_later_service_on_another_node() -> Result<()> {
    let Some(cluster) = cluster(1, "")? else {
        return Ok(());
    };
    let (web, auth) = (reserve_port()?, reserve_port()?);
    let (web, auth) = (web.local_addr()?.port(), auth.local_addr()?.port());
    let request = |words: &str| curl(&cluster, 0, &format!("{words} {PAGE}"));
    create_web(&cluster, web, "")?;
    protect(&cluster, web, &format!("forward-auth=http://auth:{auth}/cgi-bin/auth"))?.ok()?;
    wait_output(&cluster, "route ls --no-trunc", "no service \"auth\"")?;
    wait_printed(&cluster, &request("-b ok=1"), "service did not answer")?;

    let script = "#!/bin/sh\n[ \"$HTTP_COOKIE\" = ok=1 ] || printf 'Status: 401 No\\r\\n'\n\
                  printf 'Content-Type: text/plain\\r\\n\\r\\nlog in'\n";
    std::fs::write(cluster.dir().join("www/cgi-bin/auth"), script)?;
    sh(&cluster, "chmod +x www/cgi-bin/auth")?;
    let create = format!(
        "service create -d --name auth --constraint node.role==worker \
         none busybox httpd -f -p 127.0.0.1:{auth} -h {}/www",
        cluster.dir().display()
    );
    ctl(&cluster, &create)?.ok()?;
    wait_printed(&cluster, &request("-b ok=1"), "for=127.")?;
    assert_eq!(sh(&cluster, &request(""))?, "log in");
    Ok(())
}

#[test]
fn a_file_for_traefik_is_served_with_its_protection_or_refused() -> Result<()> {
    let Some(cluster) = cluster(0, "--traefik-labels")? else {
        return Ok(());
    };
    let port = reserve_port()?;
    let (port, dir) = (port.local_addr()?.port(), cluster.dir().display());
    sh(&cluster, "mkdir www; echo hello >www/admin")?;
    let up = |user: &str, middleware: &str| {
        let file = format!(
            "services:
  proxy:
    image: traefik:v3
    command: [--entrypoints.websecure.address=:443]
    ports: ['443:443']
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
    labels: ['traefik.http.middlewares.login.basicauth.users={}']
  web:
    image: none
    network_mode: host
    command: busybox httpd -f -p 127.0.0.1:{port} -h {dir}/www
    depends_on: [proxy]
    expose: [{port}]
    labels:
      - traefik.enable=true
      - traefik.http.routers.site.rule=Host(`web.localhost`)
      - traefik.http.routers.admin.rule=Host(`web.localhost`) && PathPrefix(`/admin`)
      - traefik.http.routers.admin.middlewares={middleware}
",
            user.replace('$', "$$")
        );
        std::fs::write(cluster.dir().join("compose.yaml"), file)?;
        let up = "up -d --pull never --wait-timeout 90";
        ctl(&cluster, &format!("compose -p shop -f {dir}/compose.yaml {up}"))
    };
    let request = |words: &str, path: &str| {
        curl(&cluster, 0, &format!("{words} https://web.localhost:18443{path}"))
    };
    for (middleware, cause) in
        [("sso@file", "no file of a Traefik"), ("typo", "no service defines")]
    {
        let said = up(USER, middleware)?.err;
        assert_has(&said, "router \"admin\" is refused");
        assert_has(&said, cause);
        ensure!(cluster.list_services(0)?.is_empty());
    }
    up(USER, "login")?.ok()?;
    wait_printed(&cluster, &request("-u ann:secret", "/admin"), "hello")?;
    assert_has(sh(&cluster, &request("", "/admin"))?, "a login is required");
    assert_has(sh(&cluster, &request("", "//%61dmin"))?, "ambiguous");
    let version = || ctl(&cluster, "service inspect -f {{.Version.Index}} shop_web")?.ok();
    let before = version()?;
    up(USER, "login")?.ok()?;
    assert_eq!(version()?, before);

    up(&USER.replace("ann", "bob"), "login")?.ok()?;
    wait_printed(&cluster, &request("-u bob:secret", "/admin"), "hello")?;
    ctl(&cluster, "service rm shop_proxy")?.ok()?;
    wait_printed(&cluster, &request("-u bob:secret", "/admin"), "denied")?;
    wait_output(&cluster, "route ls --no-trunc", "\"admin\" is refused")?;
    enable(&cluster, "--traefik-labels=false")?;
    ensure!(!ctl(&cluster, "route ls")?.ok()?.contains("web.localhost"));
    Ok(())
}

#[test]
fn another_proxy_may_have_the_https_port_beside_the_entry_nodes() -> Result<()> {
    let Some(cluster) = cluster(1, "--constraint node.role==manager")? else {
        return Ok(());
    };
    let create = |mode: &str, role: &str| {
        let line = format!(
            "service create -d --name other --replicas 0 --constraint node.role=={role} \
             -p published=18443,target=18443,mode={mode} none sleep 600"
        );
        ctl(&cluster, &line)
    };
    assert_has(create("host", "manager")?.err, "belongs to the ingress");
    assert_has(create("ingress", "worker")?.err, "belongs to the ingress");
    create("host", "worker")?.ok()?;
    enable(&cluster, "--access-log")?;
    let everywhere = cluster.ctl(0, &["ingress", "enable", "--constraint", ""])?;
    assert_has(everywhere.err, "publishes port 18443");
    Ok(())
}

#[test]
fn docker_stack_deploy_serves_no_router_whose_traefik_service_is_unknown() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    if !Docker::is_installed()? {
        return Ok(());
    }
    let Some(cluster) = cluster(0, "--traefik-labels")? else {
        return Ok(());
    };
    let file = cluster.dir().join("stack.yml");
    let write = |label: &str, flag: &str| {
        let text = format!(
            "services:
  proxy:
    image: traefik:v3
    command: ['--entrypoints.websecure.address=:443', '{flag}']
    deploy: {{replicas: 0, labels: [traefik.swarmd.public=websecure]}}
  web:
    image: none
    deploy:
      replicas: 0
      labels: [traefik.enable=true, 'traefik.http.routers.site.rule=Host(`web.localhost`)'{label}]
"
        );
        std::fs::write(&file, text)
    };
    let flags = format!("-d --resolve-image=never -c {} shop", file.display());
    let deploy = format!("docker stack deploy {flags} 2>&1 || true");
    let routes = || ctl(&cluster, "route ls --no-trunc")?.ok();
    write("", "--entrypoints.websecure.http.middlewares=sso@file")?;
    let said = cluster.docker(0).ok(&deploy)?;
    assert_has(&said, "router \"site\" is refused");
    assert_has(&said, "traefik.swarmd.proxies=none");
    ensure!(!routes()?.contains("web.localhost"));

    write(", traefik.swarmd.proxies=shop_proxy", "--ping")?;
    // The Traefik service of the first attempt may still be there, with its middleware.
    cluster.docker(0).ok("docker stack rm shop")?;
    cluster.docker(0).ok(&format!("docker stack deploy {flags}"))?;
    let served = routes()?;
    ensure!(served.contains("web.localhost") && !served.contains("refused"));

    // `swarmctl` reads the whole file, and sets the label itself.
    write("", "--ping")?;
    ctl(&cluster, &format!("stack deploy {flags}"))?.ok()?;
    ensure!(!routes()?.contains("refused"));
    ctl(&cluster, "service rm shop_proxy")?.ok()?;
    assert_has(routes()?, "waits for the Traefik service \"shop_proxy\"");
    Ok(())
}
