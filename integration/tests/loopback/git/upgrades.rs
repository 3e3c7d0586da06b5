//! What an earlier release has set up continues after an upgrade.

use anyhow::Result;
use integration::{Binaries, Release};

use super::site::{Site, with_programs};
use crate::commands::assert_has;
use crate::managers::raise_level;

/// The site has a network namespace of its own, so the port is free.
const API: &str = "127.0.0.1:2376";

/// Runs a script in which `ci` is the `swarmctl` of a pipeline, with a deployer's token.
fn in_pipeline(site: &Site, programs: &Binaries, script: &str) -> Result<String> {
    site.ok(&format!(
        "ci() {{ SWARMCTL_TOKEN_FILE=$token {} -H https://{API} \"$@\"; }}
         token=$PWD/../ci.token; unset SWARM_SOCKET; cd shop; {script}",
        programs.swarmctl().display()
    ))
}

fn push_to_both(site: &Site, version: &str) -> Result<()> {
    site.ok(&format!(
        "sed -i 's/:-[0-9]*/:-{version}/' shop/compose.yaml; push; git push -q origin main:pr1"
    ))?;
    site.wait("the stack and its preview", || {
        Ok(site.variable("VERSION")? == version
            && site.variable_of("pr1-shop_web", "VERSION")? == version)
    })?;
    site.wait_until_deployed()?;
    site.await_preview("pr1", "deployed").map(drop)
}

/// Returns the keys, the number of releases, and what the tasks run.
fn lasting_state(site: &Site) -> Result<String> {
    site.ok("swarmctl git ls --format '{{.DeployKey}} {{.AgeRecipient}}'
             swarmctl compose -p shop history --format json | wc -l
             swarmctl service inspect -f '{{json .Spec.TaskTemplate}}' shop_web pr1-shop_web")
}

/// Stored by 0.6.0, a source has previews without a queue.
#[test]
#[ignore = "soak: needs sshd and the programs of a release, and waits for checks"]
fn a_source_from_before_the_queue_works_unchanged() -> Result<()> {
    works_unchanged_and_a_token_keeps_its_rights(Release::V0_6_0)
}

#[test]
#[ignore = "soak: needs sshd and the programs of a release, and waits for checks"]
fn a_source_of_the_last_release_works_unchanged() -> Result<()> {
    works_unchanged_and_a_token_keeps_its_rights(Release::LAST)
}

fn works_unchanged_and_a_token_keeps_its_rights(release: Release) -> Result<()> {
    let (Some(old), Some(last)) = (release.programs()?, Release::LAST.programs()?) else {
        return Ok(());
    };
    with_programs(&old, |mut site| {
        site.cluster.node_mut(0).flags.push(format!("--api=tcp://{API}"));
        site.restart()?;
        site.deploy_shop("--interval 5s --preview-branches 'pr*'")?;
        site.ok("swarmctl stack grant shop --preview-domain pr.example.com --preview-variables
                 swarmctl compose -p shop env set KEY=live
                 swarmctl user add ci --role deployer --stack shop
                 swarmctl user token ci > ../ci.token")?;
        push_to_both(&site, "2")?;
        let before = lasting_state(&site)?;

        site.cluster.install(&Binaries::built()?);
        site.restart()?;
        site.ok("swarmctl git sync shop")?;
        raise_level(&site.cluster, 0)?;
        site.ok("swarmctl git sync shop; swarmctl git sync shop --preview pr1")?;
        assert_eq!(lasting_state(&site)?, before);
        push_to_both(&site, "3")?;

        // The pipeline still has the client of the last release.
        let ci = |script| in_pipeline(&site, &last, script);
        assert_has(
            ci("ci compose --preview 7 up -d; ci compose --preview 7 env ls --values")?,
            "live",
        );
        ci("ci compose --preview 7 down; ci compose env set VERSION=4; ci git sync shop")?;
        assert_has(ci("ci git status shop")?, "Preview of pr1");
        assert_eq!(site.variable("VERSION")?, "4");

        site.ok("git push -q origin :pr1")?;
        site.wait("the removal", || {
            Ok(site.ok("swarmctl compose -p shop previews -q")?.is_empty())
        })?;
        ci("ci compose down").map(drop)
    })
}
