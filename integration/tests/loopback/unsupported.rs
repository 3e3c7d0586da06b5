//! Secret drivers, which are not supported, and repeated reservations, which are.

use anyhow::Result;
use integration::{Cluster, Problems, Release, expect_problems};

use crate::commands::{assert_has, ctl};
use crate::support::SOON;

const TWICE: &str = "services:
  twice:
    image: busybox
    deploy:
      resources:
        reservations:
          generic_resources:
            - discrete_resource_spec: {kind: ssd, value: 1}
            - discrete_resource_spec: {kind: ssd, value: 2}
";

/// Stored by 0.3.0, a secret may have a driver.
#[test]
fn a_stored_secret_with_a_driver_keeps_working_and_is_a_problem() -> Result<()> {
    let Some(old) = Release::V0_3_0.programs()? else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    for line in [
        "secret create --driver vault pw",
        "service create -d --no-resolve-image --name web --secret pw busybox",
    ] {
        ctl(&cluster, line)?.ok()?;
    }

    cluster.upgrade_at_once()?;
    ctl(&cluster, "service scale -d web=2")?.ok()?;
    cluster.wait_running(0, "web", 2, SOON)?;
    let problems = ctl(&cluster, "alert ls --filter kind=secret-driver")?.ok()?;
    assert_has(problems, "secret pw has a driver");
    let refusal = ctl(&cluster, "secret create --driver vault other")?.refused(1)?;
    assert_has(refusal, "secret drivers are not supported");
    Ok(())
}

#[test]
fn a_service_keeps_both_reservations_of_one_kind() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = cluster.dir().join("stack.yml");
    std::fs::write(&file, TWICE)?;
    let deploy = format!("stack deploy -d --resolve-image=never -c {} s", file.display());
    ctl(&cluster, &deploy)?.ok()?;
    let values = |line: &str| -> Result<String> {
        ctl(&cluster, line)?.ok()?;
        let format = "--format={{json .Spec.TaskTemplate.Resources.Reservations.GenericResources}}";
        let shown = cluster.ctl_ok(0, &["service", "inspect", "s_twice", format])?;
        Ok(shown.chars().filter(char::is_ascii_digit).collect())
    };
    assert_eq!(values("service scale -d s_twice=2")?, "12");
    let add = "service update -d s_twice --generic-resource-add";
    assert_eq!(values(&format!("{add} fpga=4"))?, "124");
    assert_eq!(values(&format!("{add} ssd=3"))?, "34");
    Ok(())
}
