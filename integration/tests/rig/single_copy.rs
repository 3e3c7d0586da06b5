//! All services of a project see the same files, on real engines, before and after a move.

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use crate::support::{SOON, cluster};

const SHOP: &str = r#"
x-base: &base {image: busybox, stop_signal: SIGKILL, command: sleep 900}
services:
  db:
    <<: *base
    command: sh -c 'echo row >> /db/rows; echo up > /sock/state; exec sleep 900'
    volumes: ["db:/db", "sock:/sock"]
  web:
    <<: *base
    command: sh -c 'echo upload >> /files/rows; exec sleep 900'
    volumes: ["files:/files"]
    deploy: {replicas: 2}
  reader:
    <<: *base
    volumes: ["db:/db:ro", "files:/files:ro", "sock:/sock:ro"]
    deploy: {replicas: 2}
volumes:
  db:
  files:
  sock: {driver_opts: {type: tmpfs, device: tmpfs}}
"#;

/// Waits until both readers see what the writers wrote in this many starts. Returns their host.
fn wait_starts(cluster: &Cluster, starts: usize) -> Result<usize> {
    let expected = "row\n".repeat(starts) + &"upload\n".repeat(2 * starts) + "up\n";
    cluster.wait("the readers to see all files", 3 * SOON, |cluster| {
        let tasks = cluster.wait_running(0, "shop_reader", 2, SOON)?;
        let (rig, host) = (cluster.rig()?, cluster.index_of(&tasks[0].node)? + 1);
        let readers = rig.containers(host, "shop_reader")?;
        ensure!(readers.len() == 2, "{readers:?}");
        for id in &readers {
            let read = ["exec", id, "cat", "/db/rows", "/files/rows", "/sock/state"];
            let found = rig.docker(host, &read)?.ok()?;
            ensure!(found == expected, "{found}");
        }
        Ok(Some(host))
    })
}

#[test]
#[ignore = "soak: moves volumes between two hosts"]
fn replicas_and_connected_services_share_their_data_and_move_together() -> Result<()> {
    if program_or_skip("rsync")?.is_none() {
        return Ok(());
    }
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, SHOP)?;
    let run = |line: &str| cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>());
    let file = file.display();
    let up = format!("compose -p shop -f {file} up -d --pull never --wait-timeout 180");
    run(&up)?;
    let before = wait_starts(&cluster, 1)?;
    run("volume move shop_files")?;
    assert_ne!(wait_starts(&cluster, 2)?, before);
    assert_eq!(run(&up)?.matches("unchanged service").count(), 3);
    Ok(())
}
