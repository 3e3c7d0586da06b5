//! What each release stored opens whole. `integration/fixtures/README.md` describes the parts.
//!
//! The gate opens a manager of every release, and some other parts. The soak opens the rest.

use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Binaries, Release, loopback_dir, program_or_skip};
use types::level::NEWEST;

/// The parts whose state names outside servers, which a test must not contact.
const ISOLATED: [&str; 7] = ["site", "app", "ops", "ship", "kit", "team", "pair"];

/// The parts whose state expires, so that they need the clock of the day on which it was stored.
const EXPIRING: [&str; 5] = ["ops", "ship", "kit", "team", "pair"];

fn can_open(part: &str) -> Result<bool> {
    let can_isolate = || {
        let mut unshare = Command::new("unshare");
        let output = unshare.args(["-rnm", "ip", "link", "set", "lo", "up"]).output();
        output.is_ok_and(|output| output.status.success())
    };

    Ok((!ISOLATED.contains(&part)
        || test_skip::require(can_isolate(), "needs user namespaces and iproute2"))
        && (!EXPIRING.contains(&part) || program_or_skip("faketime")?.is_some())
        && (part != "kit" || program_or_skip("restic")?.is_some()))
}

/// Opens a part, after the programs of `through` have raised it to their level.
fn opens_after(release: Release, part: &str, through: Option<&Binaries>) -> Result<()> {
    if !can_open(part)? {
        return Ok(());
    }

    let fixture = release.fixture();
    let done = Command::new(fixture.with_file_name("open.sh"))
        .args([&fixture, Binaries::built()?.dir()])
        .arg(part)
        .env("RAISE_TO", NEWEST.to_string())
        .envs(through.map(|programs| ("THROUGH", programs.dir())))
        .env("TMPDIR", loopback_dir())
        .output()?;
    let output = [done.stdout, done.stderr].concat();
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&output));
    Ok(())
}

fn opens_after_the_last_release(release: Release, part: &str) -> Result<()> {
    let Some(last) = Release::LAST.programs()? else {
        return Ok(());
    };
    opens_after(release, part, Some(&last))
}

#[test]
#[ignore = "soak: opens a state twice"]
fn a_manager_of_0_3_0_that_the_last_release_has_raised_opens() -> Result<()> {
    opens_after_the_last_release(Release::V0_3_0, "alone")
}

#[test]
#[ignore = "soak: opens a state twice"]
fn a_site_of_0_3_0_that_the_last_release_has_raised_opens() -> Result<()> {
    opens_after_the_last_release(Release::V0_3_0, "site")
}

/// Declares a module for each release, with a test for each part of its fixture.
macro_rules! fixtures {
    ($($module:ident: $release:expr, gate [$($gate:ident),*], soak [$($soak:ident),*];)*) => {$(
        mod $module {
            use super::*;

            $(
                #[test]
                fn $gate() -> Result<()> {
                    opens_after($release, stringify!($gate), None)
                }
            )*
            $(
                #[test]
                #[ignore = "soak: compares a large state several times"]
                fn $soak() -> Result<()> {
                    opens_after($release, stringify!($soak), None)
                }
            )*
        }
    )*};
}

fixtures! {
    of_0_1_0: Release::V0_1_0, gate [alone, agent], soak [all];
    of_0_2_0: Release::V0_2_0, gate [alone, backup, locked], soak [all, agent];
    of_0_3_0: Release::V0_3_0, gate [alone, site], soak [all, agent, backup, locked];
    of_0_4_0: Release::V0_4_0, gate [alone], soak [all, agent, backup, locked, site, app];
    of_0_5_0: Release::V0_5_0, gate [alone], soak [all, agent, backup, locked, site, app, ops];
    of_0_6_0: Release::V0_6_0, gate [alone],
        soak [all, agent, backup, locked, site, app, ops, ship, kit];
    of_0_7_0: Release::V0_7_0, gate [alone, agent, pair],
        soak [all, backup, locked, site, app, ops, ship, kit, team];
}
