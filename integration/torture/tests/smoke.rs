//! A short run of faults on loopback, then one on hosts.
//! Set `TORTURE_SEED=n` to select different faults.

use std::time::Duration;

use integration::{Binaries, Rig};
use torture::{Hosting, Options};

/// The default seed. Every run injects the same faults, but their timing varies.
const SEED: u64 = 1;

const FAULTS_TIME: Duration = Duration::from_secs(75);

fn options(ground: Hosting) -> Options {
    let given = std::env::var("TORTURE_SEED").ok();
    let seed = given.and_then(|text| text.parse().ok()).unwrap_or(SEED);
    Options { seed, ground, faults: FAULTS_TIME }
}

#[test]
#[ignore = "soak: takes three minutes of real time and needs an idle machine"]
fn clusters_stay_consistent_under_faults() -> anyhow::Result<()> {
    let report = torture::run(&options(Hosting::Loopback), Binaries::built()?)?;
    eprintln!("{report}");
    match Rig::missing() {
        None => {
            let report = torture::run(&options(Hosting::Hosts), Binaries::built()?)?;
            eprintln!("{report}");
            Ok(())
        }
        Some(why) => {
            test_skip::skip(&why);
            Ok(())
        }
    }
}
