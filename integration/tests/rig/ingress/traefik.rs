//! Compares the ingress with Traefik, when both read the same labels.

use anyhow::{Result, ensure};
use integration::{Binaries, Cluster, program_or_skip, rig_or_skip};

use super::{SCRIPTS, ctl};

#[test]
#[ignore = "soak: needs Traefik"]
fn each_middleware_gives_the_status_headers_and_backend_that_traefik_gives() -> Result<()> {
    for program in ["traefik", "openssl", "python3"] {
        if program_or_skip(program)?.is_none() {
            return Ok(());
        }
    }
    let Some(rig) = rig_or_skip(1)? else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig_with(rig, Binaries::built()?, "process")?;
    cluster.form(1, 0)?;
    ctl(&cluster, 0, "ingress enable --traefik-labels")?;
    let dir = cluster.dir().display();
    let script = |words: &str| {
        let line = format!("python3 {SCRIPTS}/traefik.py {words}");
        cluster.rig()?.on(1, &["sh", "-c", &line])
    };
    script(&format!("compose >{dir}/compose.yaml"))?;
    let deploy = format!("stack deploy -d --resolve-image=never -c {dir}/compose.yaml sample");
    let said = ctl(&cluster, 0, &deploy)?;
    ensure!(said.contains("service traefik is not started"), "{said}");
    let found = script(&format!("compare {dir}"))?;
    ensure!(found.starts_with("compared "), "{found}");
    Ok(())
}
