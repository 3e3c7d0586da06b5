//! A built application with a volume for uploads, on a real engine.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::releases::compose;
use crate::support::{SOON, cluster};

const DOCKERFILE: &str =
    "FROM busybox\nARG VERSION\nRUN mkdir /www; echo $VERSION > /www/version\n";

/// The versions `adds` and `converts` write to the volume, and never pass the check.
const WEB: &str = r#"
services:
  web:
    build: {context: ., args: [VERSION]}
    init: true
    command:
      - sh
      - -c
      - |
        case $$(cat /www/version) in
          adds) rm /www/version; while sleep 1; do touch /uploads/session-$$(date +%s); done & ;;
          converts) rm /www/version; echo converted >> /uploads/1.jpg ;;
        esac
        exec httpd -f -h /www
    volumes: ["uploads:/uploads"]
    x-routes: ["shop.test:80,scheme=http,check=/version"]
"#;

/// A worker that stops only when the file `done` appears.
const BUSY_WORKER: &str = r#"
  worker:
    image: busybox
    command:
      - sh
      - -c
      - trap 'until [ -e /uploads/done ]; do sleep 1; done; exit' TERM; sleep 9999 & wait
    environment: [VERSION]
    stop_grace_period: 10m
    volumes: ["uploads:/uploads"]
"#;

/// A service whose second version fails after the web server has started.
const FAILING_MAILER: &str = r#"
  mailer:
    image: busybox
    init: true
    command: [sh, -c, '[ $$VERSION = one ] && exec sleep 9999; exit 3']
    environment: [VERSION]
    depends_on: [web]
"#;

/// Deploys the version `one`, and uploads a picture.
fn site(services: &str, volume_keys: &str) -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(None);
    };
    cluster.ctl_ok(0, &["ingress", "enable"])?;

    let dir = cluster.dir().join("shop");
    fs::create_dir(&dir)?;
    let file = format!("{WEB}{services}volumes: {{uploads: {{{volume_keys}}}}}\n");
    fs::write(dir.join("compose.yaml"), file)?;
    fs::write(dir.join("Dockerfile"), DOCKERFILE)?;

    deploy(&cluster, "one", 0)?;
    cluster.ctl_ok(0, &["exec", "shop_web", "sh", "-c", "echo picture > /uploads/1.jpg"])?;
    wait_for_version(&cluster, "one")?;
    Ok(Some(cluster))
}

fn deploy(cluster: &Cluster, version: &str, expected_code: i32) -> Result<String> {
    let (code, messages) = compose(cluster, version, "up -d --build --pull never")?;
    ensure!(code == Some(expected_code), "{version}: {messages}");
    Ok(messages)
}

fn served_version(cluster: &Cluster) -> Result<String> {
    let rig = cluster.rig()?;
    let url = format!("http://{}/version", rig.address(1));
    let page = rig.client(&["curl", "--noproxy", "*", "-sfm20", "-HHost: shop.test", &url])?;
    Ok(page.trim().to_owned())
}

fn wait_for_version(cluster: &Cluster, version: &str) -> Result<()> {
    cluster.wait(&format!("version {version} to answer"), 3 * SOON, |cluster| {
        Ok((served_version(cluster)? == version).then_some(()))
    })
}

#[test]
#[ignore = "soak: builds and deploys an application twice"]
fn the_site_answers_while_the_old_worker_finishes_its_job() -> Result<()> {
    let Some(cluster) = site(BUSY_WORKER, "")? else {
        return Ok(());
    };

    let (code, messages) = compose(&cluster, "two", "up -d --build --pull never --no-wait")?;
    assert_eq!(code, Some(0), "{messages}");
    wait_for_version(&cluster, "two")?;

    let worker = cluster.rig()?.containers(1, "shop_worker")?;
    let variables = cluster.rig()?.docker(1, &["exec", &worker[0], "env"])?.out;
    assert!(variables.contains("VERSION=one"), "{variables}");

    cluster.ctl_ok(0, &["exec", "shop_web", "touch", "/uploads/done"])?;
    deploy(&cluster, "two", 0).map(drop)
}

#[test]
#[ignore = "soak: waits for the deadlines of two broken releases"]
fn a_broken_build_is_undone_unless_it_has_changed_an_existing_file() -> Result<()> {
    let Some(cluster) = site("", "")? else {
        return Ok(());
    };

    let messages = deploy(&cluster, "adds", 1)?;
    assert!(messages.contains("waiting up to 2 minutes for its checks"), "{messages}");
    assert!(messages.contains("2 failed, and was rolled back"), "{messages}");
    wait_for_version(&cluster, "one")?;
    assert!(!cluster.ctl(0, &["alert", "ls"])?.out.contains("earlier image"));

    let messages = deploy(&cluster, "converts", 1)?;
    assert!(!messages.contains("was rolled back"), "{messages}");
    let history = ["compose", "-p", "shop", "history", "--format", "{{.Outcome}}"];
    assert_eq!(cluster.ctl_ok(0, &history)?.lines().last(), Some("failed"), "{messages}");
    Ok(())
}

#[test]
#[ignore = "soak: builds and deploys an application twice"]
fn a_working_build_returns_when_another_service_fails() -> Result<()> {
    let Some(cluster) = site(FAILING_MAILER, "")? else {
        return Ok(());
    };

    let messages = deploy(&cluster, "two", 1)?;
    assert!(messages.contains("2 failed, and was rolled back"), "{messages}");
    wait_for_version(&cluster, "one")?;
    assert!(!cluster.ctl(0, &["alert", "ls"])?.out.contains("earlier image"));
    Ok(())
}

#[test]
#[ignore = "soak: builds and deploys an application three times"]
fn updates_on_a_multi_writer_volume_lose_no_request_and_print_no_warning() -> Result<()> {
    let Some(cluster) = site("", "x-multi-writer: true")? else {
        return Ok(());
    };

    let is_over = AtomicBool::new(false);
    let visit = || {
        let visits = (0..50_000).take_while(|_| !is_over.load(Ordering::Relaxed));
        visits.map(|_| served_version(&cluster).unwrap_or_default()).collect::<Vec<_>>()
    };
    let (messages, pages) = std::thread::scope(|scope| {
        let visitor = scope.spawn(visit);
        let messages = deploy(&cluster, "two", 0)
            .and_then(|good| Ok(good + &deploy(&cluster, "converts", 1)?));
        is_over.store(true, Ordering::Relaxed);
        (messages, visitor.join().unwrap_or_default())
    });

    let messages = messages?;
    assert!(!messages.contains("shop_uploads"), "{messages}");
    assert!(messages.contains("3 failed, and was rolled back"), "{messages}");
    let lost = pages.iter().filter(|page| !["one", "two"].contains(&page.as_str()));
    assert_eq!(lost.count(), 0, "of {}", pages.len());
    assert!(pages.iter().any(|page| page == "two"));
    Ok(())
}
