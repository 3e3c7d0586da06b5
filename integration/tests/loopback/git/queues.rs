//! A deploy that is stuck delays neither production nor other stacks.

use anyhow::Result;

use super::site::{SHOP, on_site};

/// Returns a project whose release never ends, because its task fits on no node.
fn stuck_project() -> String {
    SHOP.replace("deploy: {", "deploy: {placement: {constraints: [node.hostname==none]}, ")
}

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn a_stuck_preview_gives_way_to_production_and_to_its_own_fix() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("--interval 5s --preview-branches 'feature*'")?;
        site.ok("swarmctl stack grant shop --preview-domain pr.example.com")?;
        let has_state = |state: &str| -> Result<bool> {
            let status = site.ok("swarmctl git status shop")?;
            Ok(status.contains(&format!("Preview of feature: {state}")))
        };

        site.ok("git checkout -qb feature")?;
        site.push_project(&stuck_project())?;
        site.wait("the preview", || site.variable_of("feature-shop_web", "VERSION").map(|_| true))?;
        site.ok("git checkout -q main; sed -i 's/:-1/:-2/' shop/compose.yaml; push")?;
        site.wait_until_deployed()?;

        site.wait("the preview to continue", || has_state("running"))?;
        site.ok("git checkout -q feature")?;
        site.push_project(SHOP)?;
        site.wait("the fix", || has_state("deployed"))?;
        assert_eq!((site.variable("VERSION")?, site.releases()?), ("2".to_owned(), 2));
        Ok(())
    })
}

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn stuck_releases_delay_no_other_stack_and_a_pause_lets_a_fix_pass() -> Result<()> {
    on_site(1, |site| {
        site.ok("git checkout -qb stuck")?;
        site.push_project(&stuck_project())?;
        for stack in ["one", "two"] {
            site.add_source(stack, "--branch stuck --interval 5s")?;
        }
        let states = || site.ok("swarmctl git ls --format '{{.Status}}'");
        site.wait("both releases", || Ok(states()? == "deploying\ndeploying"))?;
        site.deploy_shop("")?;

        site.push_project(SHOP)?;
        site.ok("swarmctl git pause one")?;
        site.wait("the end of its job", || {
            let checkouts = std::fs::read_dir(site.cluster.node(0).state_dir.join("git"))?;
            // One is that of the other stack, and one the mount point of the jails.
            Ok(checkouts.count() == 2)
        })?;
        site.ok("swarmctl git resume one; swarmctl git sync one").map(drop)
    })
}

#[test]
#[ignore = "soak: needs sshd, and waits for checks"]
fn the_sources_of_one_branch_learn_of_a_push_from_the_first() -> Result<()> {
    on_site(1, |site| {
        site.deploy_shop("--interval 24h")?;
        site.add_source("blog", "--interval 5s")?;
        site.ok("swarmctl git sync blog; sed -i 's/:-1/:-2/' shop/compose.yaml; push")?;
        site.wait_until_deployed()
    })
}
