//! A broken release of a built application, on a real engine.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use integration::Cluster;

use crate::support::cluster;

const PROJECT: &str = r#"
x-app: &app
  image: shop-app
  build: {context: ., args: [VERSION]}
  init: true
services:
  web:
    <<: *app
    command: [sh, -c, "grep -q bad /www/index.html && exit 3; exec httpd -f -p 80 -h /www"]
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/"], interval: 1s, timeout: 20s}
    ports: ["8080:80"]
    deploy: {replicas: 2}
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker:
    <<: *app
    command: sleep 1000
    volumes: ["log:/log:ro"]
  migrate:
    <<: *app
    command: [sh, -c, "cat /www/index.html >> /log/migrations"]
    volumes: ["log:/log"]
volumes: {log: {}}
"#;

const DOCKERFILE: &str =
    "FROM busybox\nARG VERSION\nRUN mkdir /www; echo $VERSION > /www/index.html\n";

/// Runs a `compose` command with the host's engine as the local one. Returns its code and messages.
pub(crate) fn compose(
    cluster: &Cluster,
    version: &str,
    line: &str,
) -> Result<(Option<i32>, String)> {
    let words: Vec<_> = ["compose"].into_iter().chain(line.split(' ')).collect();
    let engine = format!("unix://{}", cluster.rig()?.engine(1)?.0.display());
    let mut command = cluster.ctl_command(0, &words);
    command.current_dir(cluster.dir().join("shop"));
    command.env("DOCKER_HOST", engine).env("DOCKER_BUILDKIT", "0");
    command.env("DOCKER_CONFIG", cluster.dir().join("docker"));
    let done = command.env("VERSION", version).output()?;
    let messages = String::from_utf8_lossy(&done.stderr).into_owned();
    Ok((done.status.code(), messages))
}

/// Requests a page until `is_over` is set. Returns the pages, and an empty one for each failure.
fn visit(cluster: &Cluster, is_over: &AtomicBool) -> Vec<String> {
    let url = format!("http://{}:8080", cluster.node(0).address);
    let get = || cluster.rig()?.client(&["wget", "-T", "20", "-t", "1", "-qO-", &url]);
    let mut pages = Vec::new();
    while !is_over.load(Ordering::Relaxed) && pages.len() < 50_000 {
        pages.push(get().unwrap_or_default().trim().to_owned());
    }
    pages
}

fn break_and_return(cluster: &Cluster) -> Result<()> {
    let run = |version, line, code| {
        let (found, messages) = compose(cluster, version, line)?;
        anyhow::ensure!(found == Some(code), "{line}: {messages}");
        Ok(messages)
    };
    let expect = |file, text: &str| {
        let found = cluster.ctl_ok(0, &["exec", "shop_worker", "cat", file])?;
        anyhow::ensure!(found == text, "{file} has {found:?}");
        Ok(())
    };
    run("two", "up -d --build", 0)?;
    let messages = run("bad", "up -d --build", 1)?;
    anyhow::ensure!(messages.contains("3 failed, and was rolled back"), "{messages}");
    expect("/www/index.html", "two\n")?;
    expect("/log/migrations", "one\ntwo\nbad\n")?;

    // The tag names the good image again.
    run("bad", "up -d", 0)?;
    expect("/www/index.html", "two\n")?;
    cluster.ctl_ok(0, &["image", "prune", "--all"])?;
    run("bad", "rollback 1", 0)?;
    expect("/www/index.html", "one\n")?;
    expect("/log/migrations", "one\ntwo\nbad\ntwo\n")
}

#[test]
#[ignore = "soak: builds and deploys an application five times"]
fn a_broken_release_loses_no_request_and_is_not_shipped_again() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let dir = cluster.dir().join("shop");
    fs::create_dir(&dir)?;
    fs::write(dir.join("compose.yaml"), PROJECT)?;
    fs::write(dir.join("Dockerfile"), DOCKERFILE)?;
    let (code, messages) = compose(&cluster, "one", "up -d --build")?;
    assert_eq!(code, Some(0), "{messages}");

    let is_over = AtomicBool::new(false);
    let (result, pages) = std::thread::scope(|scope| {
        let visitor = scope.spawn(|| visit(&cluster, &is_over));
        let result = break_and_return(&cluster);
        is_over.store(true, Ordering::Relaxed);
        (result, visitor.join())
    });
    result?;
    let pages = pages.unwrap_or_default();
    let lost = pages.iter().filter(|page| !["one", "two"].contains(&page.as_str()));
    assert_eq!(lost.count(), 0, "of {}", pages.len());
    assert!(pages.iter().any(|page| page == "two"));
    Ok(())
}
