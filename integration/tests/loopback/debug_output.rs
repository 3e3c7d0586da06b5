//! Debug output shows what happens, and never a secret.

use std::fs;

use integration::{Cluster, Role};

use crate::commands::assert_has;
use crate::support::SOON;

const PROJECT: &str = "services:
  db:
    image: db
    environment: [PASSWORD=hunter2-variable]
    secrets: [key]
    volumes: ['rows:/data']
    deploy: {update_config: {monitor: 1ms}}
secrets: {key: {file: ./key.txt}}
volumes: {rows: }
";

#[test]
fn a_deploy_logs_its_calls_and_steps_without_secrets() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    // The second manager makes raft send entries, which that library logs at its debug level.
    cluster.form_with(2, 0, &["--log-level", "debug"])?;
    let file = cluster.dir().join("compose.yaml").display().to_string();
    fs::write(&file, PROJECT)?;
    fs::write(cluster.dir().join("key.txt"), "hunter2-file")?;

    let up = ["--debug", "compose", "-p", "shop", "-f", &file, "up", "-d", "--pull", "never"];
    let client_log = cluster.ctl(0, &up)?.err;
    assert_has(&client_log, "debug: /swarm.v1.Releases/Start: Ok after");

    let last_step = "release changed stack=\"shop\" release=1 state=Deployed";
    let daemon_log = cluster.wait("the release's last step", SOON, |_| {
        let log = cluster.node(0).logged();
        Ok(log.contains(last_step).then_some(log))
    })?;
    assert_has(&daemon_log, "received a call method=\"/swarm.v1.Releases/Start\"");
    assert_has(&daemon_log, "volume claim changed volume=\"shop_rows\"");

    let token = cluster.token(0, Role::Manager)?;
    for log in [client_log, daemon_log, cluster.node(1).logged()] {
        let leak = log.lines().find(|line| line.contains("hunter2") || line.contains(&token));
        assert_eq!(leak, None);
    }
    Ok(())
}
