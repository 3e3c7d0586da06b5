//! Run options on real engines: what the container sees, and what its node must allow.

use std::time::Duration;

use integration::{Cluster, Engine, Role, rig_with_or_skip};
use serde_json::json;

use crate::support::service;

const TIMEOUT: Duration = Duration::from_secs(90);
const ALLOW: &str = "--allow=privileged,devices,host-namespaces,unconfined";

const PROJECT: &str = r#"
x-base: &base {image: busybox, command: sleep 900, stop_signal: SIGKILL, pull_policy: never}
services:
  root:
    <<: *base
    privileged: true
    pid: host
    ipc: host
    uts: host
    cgroup: host
  tuned:
    <<: *base
    devices: ["/dev/fuse", "/dev/zero:/dev/renamed:r"]
    security_opt: ["seccomp:./profile.json", no-new-privileges, systempaths=unconfined]
    shm_size: 100m
    cpuset: "0"
    cpu_shares: 90
    domainname: example.test
    runtime: other
    platform: linux
"#;

const PROFILE: &str = r#"{
  "defaultAction": "SCMP_ACT_ALLOW",
  "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]
}"#;

/// Each entry is a service, a script and the expected output.
const CHECKS: [(&str, &str, &str); 9] = [
    ("root", "mount -t tmpfs none /tmp && echo mounted", "mounted"),
    ("root", "ps | grep -q '[d]ockerd' && echo shared", "shared"),
    ("tuned", "true <> /dev/fuse && echo opened", "opened"),
    ("tuned", "head -c 3 /dev/renamed | wc -c", "3"),
    ("tuned", "mkdir /new 2> /dev/null || echo filtered", "filtered"),
    ("tuned", "grep -c 'NoNewPrivs:.1' /proc/self/status", "1"),
    ("tuned", "grep -q ' /proc/sys ' /proc/mounts || echo whole", "whole"),
    ("tuned", "grep -c 'shm .*size=102400k' /proc/mounts", "1"),
    ("tuned", "cat /proc/sys/kernel/domainname", "example.test"),
];

/// A manager that allows nothing, and a host for a worker. Docker 20.10 has no CDI, and cannot run
/// privileged containers on a machine that lacks a capability.
fn manager_and_host() -> anyhow::Result<Option<Cluster>> {
    let Some(rig) = rig_with_or_skip(&[Engine::System, Engine::Docker28])? else {
        return Ok(None);
    };
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(1, 0)?;
    Ok(Some(cluster))
}

fn restart_engine(cluster: &Cluster, flags: &str) -> anyhow::Result<()> {
    cluster.rig()?.kill_engine(2)?;
    cluster.rig()?.start_engine_with(2, flags)
}

fn sh(cluster: &Cluster, task: &str, script: &str) -> anyhow::Result<String> {
    let seen = cluster.ctl_ok(0, &["exec", task, "sh", "-c", script])?;
    Ok(seen.trim().to_owned())
}

fn wait_explained(cluster: &Cluster, task: &str, text: &str) -> anyhow::Result<()> {
    cluster.wait(&format!("{task} to wait with {text:?}"), TIMEOUT, |cluster| {
        let output = cluster.ctl(0, &["task", "explain", task])?.out;
        Ok(output.contains(text).then_some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_compose_file_gets_its_options_on_the_node_that_allows_them() -> anyhow::Result<()> {
    let Some(mut cluster) = manager_and_host()? else {
        return Ok(());
    };
    restart_engine(&cluster, "--add-runtime other=runc")?;
    let worker = cluster.join(0, Role::Worker, &[ALLOW])?;
    let dir = cluster.dir().join("app");
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("compose.yaml"), PROJECT)?;
    std::fs::write(dir.join("profile.json"), PROFILE)?;
    let up = format!("compose --project-directory {} up -d --wait-timeout 120", dir.display());
    let up: Vec<_> = up.split(' ').collect();
    cluster.ctl_ok(0, &up)?;
    for (name, script, expected) in CHECKS {
        assert_eq!(sh(&cluster, &format!("app_{name}"), script)?, expected);
    }
    let engine = cluster.rig()?.engine(2)?;
    let inspect = |name: &str, format: &str| {
        let format = format!("{{{{with .HostConfig}}}}{format}{{{{end}}}}");
        engine.ok(&format!("docker inspect -f '{format}' $(docker ps -qf name={name})"))
    };
    assert_eq!(
        inspect("app_root", "{{.IpcMode}} {{.UTSMode}} {{.CgroupnsMode}}")?,
        "host host host"
    );
    assert_eq!(inspect("app_tuned", "{{.Runtime}} {{.CpuShares}} {{.CpusetCpus}}")?, "other 90 0");

    // Without `--allow`, running tasks continue and new ones stay pending.
    let before = cluster.wait_running(0, "app_root", 1, TIMEOUT)?;
    cluster.stop(worker)?;
    cluster.node_mut(worker).flags.clear();
    cluster.resume(worker)?;
    cluster.ctl_ok(0, &["service", "scale", "-d", "app_root=2"])?;
    wait_explained(&cluster, "app_root.2", "not permitted by --allow on 2 nodes")?;
    cluster.ctl_ok(0, &up)?;
    assert_eq!(cluster.wait_running(0, "app_root", 1, TIMEOUT)?[0].id, before[0].id);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn each_task_sees_only_its_own_gpu_of_a_cdi_file() -> anyhow::Result<()> {
    let Some(mut cluster) = manager_and_host()? else {
        return Ok(());
    };
    let device = |name: &str, indexes: &[u8]| {
        let node = |index| json!({"path": format!("/dev/gpu{index}"), "hostPath": "/dev/zero"});
        let nodes: Vec<_> = indexes.iter().map(node).collect();
        json!({"name": name, "containerEdits": {"deviceNodes": nodes}})
    };
    let devices =
        [device("0", &[0]), device("1", &[1]), device("GPU-1f", &[1]), device("all", &[0, 1])];
    let spec = json!({"cdiVersion": "0.6.0", "kind": "example.com/gpu", "devices": devices});
    let write = format!("mkdir -p /run/cdi && echo '{spec}' > /run/cdi/gpu.json");
    cluster.rig()?.on(2, &["sh", "-c", &write])?;
    restart_engine(&cluster, "")?;
    let worker = cluster.join(0, Role::Worker, &["--allow=devices"])?;
    let gpus = |cluster: &Cluster, task: &str| sh(cluster, task, "echo /dev/gpu*");

    service(&cluster, 0, "train", &["--gpus=1", "--replicas=2"], &["sleep", "900"])?;
    let mut seen = [gpus(&cluster, "train.1")?, gpus(&cluster, "train.2")?];
    seen.sort();
    assert_eq!(seen, ["/dev/gpu0", "/dev/gpu1"]);
    service(&cluster, 0, "shared", &["--device=example.com/gpu=1"], &["sleep", "900"])?;
    assert_eq!(gpus(&cluster, "shared.1")?, "/dev/gpu1");

    cluster.stop(worker)?;
    cluster.resume(worker)?;
    service(&cluster, 0, "whole", &["--gpus=all", "-d"], &["sleep", "900"])?;
    wait_explained(&cluster, "whole.1", "gpu: 2 wanted, 0 free")?;
    cluster.ctl_ok(0, &["service", "rm", "train"])?;
    cluster.wait_running(0, "whole", 1, TIMEOUT)?;
    assert_eq!(gpus(&cluster, "whole.1")?, "/dev/gpu0 /dev/gpu1");

    cluster.ctl_ok(0, &["service", "create", "-d", "--name=absent", "--pull=never", "absent:1"])?;
    cluster.wait("the image to be missed", TIMEOUT, |cluster| {
        let tasks = cluster.list_tasks(0, "absent")?;
        Ok(tasks
            .iter()
            .any(|task| task.error.contains("policy of the service is never"))
            .then_some(()))
    })
}
