//! Proves the generator and the oracle on release 0.4.0, which runs alone and has known faults.

use anyhow::{Result, ensure};
use integration::{Release, program_or_skip};

use crate::generator::{Scope, generate};
use crate::history::{self, History};
use crate::oracle::Fault;
use crate::project::{Protection, SourceKind};
use crate::runner::play;
use crate::{SHORT_PATIENCE, shrink};

/// A fault of release 0.4.0 that the generator has to find by itself.
struct KnownFault {
    fault: Fault,
    /// The beginnings of steps that its shrunk history has, which tell it from similar faults.
    steps: &'static [&'static str],
}

const FAULTS_OF_0_4_0: [KnownFault; 5] = [
    // A rollback starts a second database on the volume of a renamed one.
    KnownFault { fault: Fault::WritersRemain, steps: &["rename db", "break"] },
    // A service that mounts a parent directory empties the database.
    KnownFault {
        fault: Fault::FileMissing(SourceKind::ProjectPath),
        steps: &["mount db ./data/db", "mount backup ."],
    },
    // A migration that was rolled back keeps the old version from starting tasks.
    KnownFault { fault: Fault::ServiceDown, steps: &["break migrate", "rescale web"] },
    // A rollback ends backups, and unmounts volumes.
    KnownFault { fault: Fault::ProtectionLost(Protection::Backups), steps: &["rollback"] },
    KnownFault { fault: Fault::MountRemoved, steps: &["rollback"] },
];

impl KnownFault {
    fn matches(&self, fault: Fault, history: &History) -> bool {
        let has_step = |start: &&str| history.0.iter().any(|step| step.text.starts_with(start));
        fault == self.fault && self.steps.iter().all(has_step)
    }
}

#[test]
#[ignore = "soak: searches and shrinks the faults of an earlier release"]
fn the_faults_of_release_0_4_0_are_found() -> Result<()> {
    let (Some(programs), Some(_)) = (Release::V0_4_0.programs()?, program_or_skip("restic")?)
    else {
        return Ok(());
    };

    let mut missing = Vec::from(FAULTS_OF_0_4_0);
    for seed in 0..300 {
        // Node events take long, and none of these faults needs one.
        let mut history = generate(seed, Scope::Full)?;
        history.0.retain(|step| !matches!(step.action, history::Action::AddWorkers));
        if !missing.iter().any(|known| known.matches(known.fault, &history)) {
            continue;
        }

        for finding in play(&history, &programs, SHORT_PATIENCE)?.findings {
            let fault = finding.violation.fault;
            if missing.iter().any(|known| known.matches(fault, &finding.history)) {
                let shrunk = shrink(&finding, &programs);
                println!("seed {seed}: {fault:?}: HISTORY='{shrunk}'");
                missing.retain(|known| !known.matches(fault, &shrunk));
            }
        }
    }

    let faults: Vec<Fault> = missing.iter().map(|known| known.fault).collect();
    ensure!(faults.is_empty(), "no history shows {faults:?}");
    Ok(())
}
