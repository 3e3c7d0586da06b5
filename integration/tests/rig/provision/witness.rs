//! `machine add --witness`.

use anyhow::Result;

use super::{INIT, Lab};

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_machine_without_docker_becomes_a_witness_and_is_upgraded_and_removed() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    lab.rig.kill_engine(3)?;
    lab.ok(INIT)?;
    lab.ok("machine add --manager root@198.18.0.2")?;
    lab.refused("machine add --witness root@198.18.0.2", "not a witness")?;

    let added = lab.ok("machine add --witness root@198.18.0.3")?;
    assert!(added.contains("is ready as a witness") && !added.contains("Docker"), "{added}");
    let (first, second, witness) = (lab.name(1)?, lab.name(2)?, lab.name(3)?);
    lab.refused(&format!("machine rm {first} {second}"), "that is not a witness")?;

    lab.ok(&format!("machine upgrade {witness} --from '{}'", lab.other_programs()?))?;
    let rows = lab.ok("node ls --format '{{.Hostname}} {{.Availability}} {{.EngineVersion}}'")?;
    assert!(rows.contains(&format!("{witness} Drain witness-")), "{rows}");

    lab.ok(&format!("machine rm {witness}"))?;
    assert_eq!(lab.ok("node ls -q")?.lines().count(), 2);
    Ok(())
}
