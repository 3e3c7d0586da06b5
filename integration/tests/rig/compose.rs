//! `compose up` on real engines: files of the project reach a node that does not have them.

use std::os::unix::fs::PermissionsExt;

use crate::support::cluster;

const SHOP: &str = r#"
x-base: &base
  image: busybox
  stop_signal: SIGKILL
  deploy: {placement: {constraints: [node.role == worker]}}
services:
  web:
    <<: *base
    command: httpd -f -p 80 -h /home
    ports: ["${PORT}:80"]
    volumes: ["./site:/home:ro", "./data:/data:ro"]
    environment: {FORMAT: "{{.Name}}"}
    shm_size: 100m
    security_opt: ["no-new-privileges:true"]
    container_name: shop-web
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    <<: *base
    entrypoint: /migrate.sh
    volumes: ["./migrate.sh:/migrate.sh:ro", "./data:/data"]
"#;

const CHECK: &str = "echo $FORMAT; cat /data/rows; wc -c < /home/css/empty.css; \
    touch /home/new 2> /dev/null || echo read-only; grep -c 'shm .*size=102400k' /proc/mounts; \
    grep -c 'NoNewPrivs:.1' /proc/self/status; \
    printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 10 shop-web 80 | tail -n 1";

#[test]
fn a_project_runs_on_another_node_with_its_files_and_keeps_its_data() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let dir = cluster.dir().join("shop");
    std::fs::create_dir_all(dir.join("site/css"))?;
    let write = |name: &str, text: &str| {
        std::fs::write(dir.join(name), text)?;
        std::fs::set_permissions(dir.join(name), PermissionsExt::from_mode(0o755))
    };
    write("compose.yaml", SHOP)?;
    write(".env", "PORT=8080")?;
    write("site/css/empty.css", "")?;
    write("migrate.sh", "#!/bin/sh\nprintf x >> /data/rows\n")?;
    let compose = |line: &str| {
        let line = format!("compose --project-directory {} {line}", dir.display());
        cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
    };
    let url = format!("http://{}:8080", cluster.node(1).address);
    for (page, rows) in [("one", "x"), ("two", "xx")] {
        write("site/index.html", page)?;
        compose("up -d --pull never --wait-timeout 120")?;
        assert_eq!(cluster.rig()?.client(&["wget", "-T", "10", "-qO-", &url])?, page);
        let seen = cluster.ctl_ok(0, &["exec", "shop_web", "sh", "-c", CHECK])?;
        assert_eq!(seen, format!("{{{{.Name}}}}\n{rows}0\nread-only\n1\n1\n{page}"));
    }
    compose("down")?;
    assert!(cluster.list_services(0)?.is_empty());
    Ok(())
}

const WIKI: &str = r#"
services:
  wiki:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    user: "1000"
    deploy: {placement: {constraints: [node.role == worker]}}
    volumes: ["./pages:/pages", "index:/index", /cache]
volumes: {index: {}}
"#;

#[test]
#[ignore = "soak: deploys a project five times"]
fn a_writable_directory_is_seeded_once_and_outlives_the_volumes_of_its_project()
-> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let dir = cluster.dir().join("wiki");
    std::fs::create_dir_all(dir.join("pages"))?;
    std::fs::write(dir.join("compose.yaml"), WIKI)?;
    std::fs::write(dir.join("pages/-a page"), "first\n")?;
    std::fs::write(dir.join("pages/large"), vec![b'x'; 6 << 20])?;
    std::os::unix::fs::chown(dir.join("pages/-a page"), Some(1000), None)?;
    let compose = |line: &str| {
        let line = format!("compose --project-directory {} {line}", dir.display());
        cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
    };
    let up = || compose("up -d --pull never --wait-timeout 180");
    let inside = |script: &str| cluster.ctl_ok(0, &["exec", "wiki_wiki", "sh", "-c", script]);
    let volumes = || cluster.rig()?.docker(2, &["volume", "ls", "-q"])?.ok();

    up()?;
    let first = "echo edited >> '/pages/-a page'; wc -c < /pages/large; ls -a / | grep -c seed; :";
    assert_eq!(inside(first)?, "6291456\n0\n");
    assert_eq!(up()?, "unchanged service wiki_wiki\n");
    std::fs::write(dir.join("pages/-a page"), "second\n")?;
    let refusal = up().expect_err("the edit is left out").to_string();
    assert!(refusal.contains("your edits of ./pages are left out"), "{refusal}");
    compose("up -d --pull never --accept")?;
    assert_eq!(inside("cat '/pages/-a page'")?, "first\nedited\n");

    assert_eq!(volumes()?.lines().count(), 3);
    compose("down -v")?;
    let left = volumes()?;
    assert!(left.starts_with("wiki_pages-") && left.lines().count() == 1, "{left}");
    up()?;
    assert_eq!(inside("cat '/pages/-a page'")?, "first\nedited\n");

    compose("down -v")?;
    cluster.ctl_ok(0, &["volume", "rm", left.trim()])?;
    up()?;
    assert_eq!(inside("cat '/pages/-a page'")?, "second\n");
    Ok(())
}
