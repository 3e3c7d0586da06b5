//! The leader loses power in each step of a sync, and the commit is deployed exactly once.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::site::{SHOP, Site, on_site};

/// A plan takes less time than the pause between two probes of a wait.
const LOOK_PERIOD: Duration = Duration::from_millis(2);
const LOOKS: u32 = 10_000;

#[derive(Debug, Clone, Copy)]
enum Step {
    Check,
    Fetch,
    Plan,
    Release,
    /// The release has ended, and the attempt may not know it yet.
    Result,
}

/// The socket of a job exists from the end of its fetch.
fn has_socket(checkouts: &Path) -> bool {
    let mut dirs = std::fs::read_dir(checkouts).into_iter().flatten().flatten();
    dirs.any(|dir| dir.path().join("s/s").exists())
}

/// Returns whether the sync of release `number` has reached a step.
fn has_reached(site: &Site, leader: usize, step: Step, number: usize) -> Result<bool> {
    Ok(match step {
        Step::Check | Step::Fetch => site.cluster.dir().join("blocked").exists(),
        Step::Plan => {
            let dir = site.cluster.node(leader).state_dir.join("git");
            (0..LOOKS).any(|_| {
                std::thread::park_timeout(LOOK_PERIOD);
                has_socket(&dir)
            })
        }
        Step::Release => site.releases()? == number,
        Step::Result => {
            site.releases()? == number
                && !site.ok("swarmctl compose -p shop history")?.contains("deploying")
        }
    })
}

#[test]
#[ignore = "soak: needs sshd, and waits for five elections"]
fn a_commit_is_deployed_once_whenever_the_leader_loses_power() -> Result<()> {
    on_site(3, |mut site| {
        // A task that is lost with its machine would fail the release for a cause of its own.
        site.cluster.join(0, integration::Role::Worker, &[])?;
        site.ok("for node in n1 n2 n3; do swarmctl node update --availability drain $node; done")?;
        site.deploy_shop("--interval 5s")?;

        let steps = [Step::Check, Step::Fetch, Step::Plan, Step::Release, Step::Result];
        for (number, step) in (2..).zip(steps) {
            let leader = site.cluster.leader(site.via)?;
            site.via = (leader + 1) % 3;
            match step {
                Step::Check => site.ok("touch ../block-check")?,
                Step::Fetch => site.ok("touch ../block-fetch")?,
                Step::Plan | Step::Release | Step::Result => String::new(),
            };

            // The release lasts long enough to lose its leader.
            let project =
                SHOP.replace(":-1", &format!(":-{number}")).replace("monitor: 1ms", "monitor: 3s");
            site.push_project(&project)?;
            site.wait(&format!("{step:?}"), || has_reached(&site, leader, step, number))?;
            site.cluster.cut_power(leader)?;
            site.ok("rm -f ../block-check ../block-fetch")?;

            site.wait("an election", || Ok(site.cluster.leader(site.via)? != leader))?;
            site.cluster.resume(leader)?;
            site.wait_until_deployed()?;
            assert_eq!(site.releases()?, number, "{step:?}");
            assert_eq!(site.variable("VERSION")?, number.to_string());
            site.ok("rm -f ../blocked")?;
        }
        Ok(())
    })
}
