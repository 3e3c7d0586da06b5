//! A scenario in which a copy of a running manager starts on another host, as on a cloned machine.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use torture::Rng;
use turmoil::Sim;

use crate::bugs::Bug;
use crate::nodes::{self, Testbed};
use crate::run::{MANAGERS, simulation};

/// The host of the copy comes after those of the managers.
const COPY: usize = MANAGERS;
/// The time by which the cluster has formed.
const FORMED: Duration = Duration::from_secs(20);
/// How long the copy is watched.
const WATCHED: Duration = Duration::from_secs(15);

/// Clones the manager that the seed selects. The clone must exit with an error that names the
/// original, and its address must never enter a manager's log.
///
/// # Errors
/// Returns the check that failed.
pub fn run_cloned_manager(seed: u64, bug: Option<Bug>) -> anyhow::Result<()> {
    let disks = tempfile::tempdir()?;
    let testbed = Arc::new(Testbed::new((MANAGERS + 1, 0), disks.path().into(), bug)?);
    let mut sim = simulation(seed);
    for (number, host) in testbed.hosts[..MANAGERS].iter().enumerate() {
        let testbed = testbed.clone();
        sim.host(host.name.as_str(), move || nodes::manager(testbed.clone(), number));
    }
    step_until(&mut sim, FORMED)?;
    ensure!(testbed.addresses().len() == MANAGERS, "no cluster formed");

    let original = &testbed.hosts[Rng::new(seed).index(MANAGERS)];
    let copy = &testbed.hosts[COPY];
    copy.take_identity_of(original);
    let [from, to] = [original, copy].map(|host| disks.path().join(&host.name));
    copy_dir(&from, &to).context("copy the disk")?;
    let end = Arc::new(OnceLock::new());
    let shared = (testbed.clone(), end.clone());
    sim.host(copy.name.as_str(), move || {
        let (testbed, end) = shared.clone();
        async move {
            if let Err(why) = nodes::manager(testbed, COPY).await {
                end.get_or_init(|| why.to_string());
            }
            Ok(())
        }
    });
    step_until(&mut sim, FORMED + WATCHED)?;

    let is_believed = testbed.addresses().contains(&copy.address());
    ensure!(!is_believed, "the copy has taken the original's address");
    let end = end.get().context("the copy runs on")?;
    ensure!(end.contains(&original.address()), "the copy ended so: {end}");
    Ok(())
}

/// Copies a directory without spawning `cp`. Between fork and exec, a child would hold the file
/// locks of logs that other simulations close and reopen.
fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_dir(&from, &to)?;
        } else {
            std::fs::copy(&from, &to)?;
        }
    }
    Ok(())
}

fn step_until(sim: &mut Sim<'_>, until: Duration) -> anyhow::Result<()> {
    while sim.elapsed() < until {
        sim.step().map_err(|error| anyhow!("{error}"))?;
    }
    Ok(())
}
