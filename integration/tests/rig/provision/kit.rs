//! `machine init --kit`.

use std::fs;

use anyhow::Result;
use integration::program_or_skip;

use super::{INIT, Lab, advice};

const PROJECT: &str = r#"
name: shop
x-backup: disk
services:
  db:
    image: busybox
    pull_policy: never
    command: [sh, -c, "cp -n /proc/sys/kernel/random/uuid /data/rows; sleep 9999"]
    stop_signal: SIGKILL
    volumes: ["data:/data"]
volumes: {data: {}}
"#;

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_kit_takes_a_bare_machine_to_the_restored_cluster() -> Result<()> {
    let (Some(restic), Some(lab)) = (program_or_skip("restic")?, Lab::up(2)?) else {
        return Ok(());
    };
    let from = lab.other_programs()?;
    fs::copy(restic, format!("{from}/restic"))?;
    let [target, kit, compose] = ["target", "kit", "compose.yaml"].map(|name| lab.path(name));
    fs::create_dir(&target)?;
    fs::write(&compose, PROJECT)?;

    lab.ok(&format!("{INIT} --from '{from}'"))?;
    lab.ok("cluster update --autolock")?;
    lab.ok(&format!("backup target add disk {target} --cron=@yearly"))?;
    lab.ok(&format!("compose -f {compose} up -d"))?;
    let rows = lab.ok("exec shop_db cat /data/rows")?;
    lab.ok("volume backup shop_data")?;
    lab.ok("cluster backup --target disk")?;
    lab.ok(&format!("backup kit {kit}"))?;

    let restore = format!("machine init --name new --from '{from}' deploy@198.18.0.2 --kit");
    let (code, output) = lab.run("", &format!("{restore} {compose}"))?;
    assert!(code == 1 && output.contains("it is not a kit"), "{output}");
    lab.sh(2, "test ! -e /usr/bin/swarmd")?;
    lab.refused(&format!("{restore} {kit}"), "leads this cluster")?;

    lab.sh(1, "kill -9 $(cat /run/sshd.pid) $(cat /var/lib/swarmd/lock)")?;
    let output = lab.ok(&format!("{restore} - < {kit}"))?;
    assert!(output.contains("Restored the backup") && !output.contains("SWM"), "{output}");
    lab.sh(2, "! ls /run | grep swarmd-restore")?;
    assert!(lab.ok(&format!("{restore} {kit}"))?.contains("is already in cluster"));

    let recover = advice("`swarmctl cluster recover` then restores the volumes", &output)[0];
    let report = lab.ok(&format!("{} --yes", recover.trim_start_matches("swarmctl ")))?;
    assert!(report.contains("every service runs"), "{report}");
    assert_eq!(lab.ok("exec shop_db cat /data/rows")?, rows);
    Ok(())
}
