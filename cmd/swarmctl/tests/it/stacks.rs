//! Tests the client-side validation of stacks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use wire::api::*;
use wire::swarm::v1::{
    ListLocalVolumesRequest, LocalVolume, ResolveImageRequest, ResolveImageResponse,
};

use crate::commands::{LIST, NODES, SERVICES};
use crate::fake_manager::{RESOLVE, Script, run, run_at, whole};

const FILE: &str = "
services:
  a: {image: a, ports: ['80:80'], env_file: [{path: none.env, required: false}]}
  b: {image: a, ports: ['81:80']}
";

#[tokio::test]
async fn a_dry_run_without_a_cluster_checks_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let (base, more) = (dir.path().join("a.yml"), dir.path().join("b.yml"));
    let external = "{services: {a: {secrets: [s], networks: [n]}}, \
                    secrets: {s: {external: true}}, networks: {n: {external: true}}}";
    std::fs::write(&more, external).unwrap();
    let files = format!("{},{}", base.display(), more.display());
    for (port, code) in [("81", 0), ("80", 1)] {
        std::fs::write(&base, FILE.replace("81", port)).unwrap();
        let line = ["stack", "deploy", "--dry-run", "-c", &files, "s"];
        let outcome = run_at(&dir.path().join("none.sock"), &line).await;
        assert_eq!(outcome.code, code, "{outcome:?}");
        assert_eq!(outcome.stdout.contains("service create"), code == 0);
    }
}

#[test]
fn a_dry_run_fails_if_the_named_cluster_does_not_answer() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("compose.yaml"), FILE).unwrap();

    // With an empty `PATH`, there is no `ssh` that could connect.
    for line in ["compose -p s up --dry-run", "stack deploy --dry-run -c compose.yaml s"] {
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_swarmctl"))
            .args(["--host", "ssh://127.0.0.1"])
            .args(line.split(' '))
            .current_dir(&dir)
            .env_clear()
            .env("PATH", dir.path())
            .output()
            .unwrap();

        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
    }
}

#[tokio::test]
async fn an_invalid_schedule_is_reported_with_its_compose_key() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.yml");
    for schedule in ["nightly", "{cron: '@daily', timezone: Mars/Base}"] {
        let job = format!("{{image: a, deploy: {{mode: replicated-job, x-schedule: {schedule}}}}}");
        std::fs::write(&file, format!("services: {{a: {job}}}")).unwrap();
        let line = ["stack", "deploy", "--dry-run", "-c", file.to_str().unwrap(), "s"];
        let outcome = run_at(&dir.path().join("none.sock"), &line).await;
        let is_named = outcome.stderr.contains("(set by deploy.x-schedule)");
        assert!(outcome.code == 1 && is_named, "{outcome:?}");
    }
}

fn empty_cluster() -> Script {
    const NETWORKS: &str = "/docker.swarmkit.v1.Control/ListNetworks";
    const VOLUMES: &str = "/swarm.v1.Volumes/List";
    Script::default()
        .unary(LIST, |_: ListServicesRequest| Ok(ListServicesResponse::default()))
        .stream(SERVICES, |_: ListServicesRequest, _| whole(Vec::<Service>::new()))
        .stream(VOLUMES, |_: ListLocalVolumesRequest, _| whole(Vec::<LocalVolume>::new()))
        .unary(NODES, |_: ListNodesRequest| Ok(ListNodesResponse::default()))
        .unary(NETWORKS, |_: ListNetworksRequest| Ok(ListNetworksResponse::default()))
}

#[tokio::test]
async fn services_that_share_an_image_cost_one_lookup() {
    let lookups = Arc::new(AtomicUsize::new(0));
    let counted = lookups.clone();
    let script = empty_cluster().unary(RESOLVE, move |_: ResolveImageRequest| {
        counted.fetch_add(1, Ordering::Relaxed);
        Ok(ResolveImageResponse::default())
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{FILE}  c: {{image: c}}")).unwrap();
    let line = ["stack", "deploy", "-c", file.path().to_str().unwrap(), "s"];
    let outcome = run(script, &line).await;
    assert_eq!(lookups.load(Ordering::Relaxed), 2, "{outcome:?}");
}

#[test]
fn credentials_in_the_environment_are_read_for_the_registry_of_the_image() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("compose.yaml"), "services: {a: {image: one.test/a}}").unwrap();
    for (registry, is_read) in [("one.test", true), ("other.test", false)] {
        let damaged = serde_json::json!({"auths": {registry: {"auth": "%"}}});
        let done = std::process::Command::new(env!("CARGO_BIN_EXE_swarmctl"))
            .args("-s none.sock stack deploy --dry-run --with-registry-auth s".split(' '))
            .env("DOCKER_AUTH_CONFIG", damaged.to_string())
            .env("DOCKER_CONFIG", dir.path())
            .current_dir(&dir)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&done.stderr);
        assert_eq!(text.contains("DOCKER_AUTH_CONFIG: the entry"), is_read, "{text}");
    }
}
