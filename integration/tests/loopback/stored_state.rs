//! What each release stored opens whole. `integration/fixtures/README.md` describes the parts.

use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Binaries, Release, loopback_dir, program_or_skip};
use types::level::NEWEST;

fn opens(release: Release, part: &str) -> Result<()> {
    let fixture = release.fixture();
    let done = Command::new(fixture.with_file_name("open.sh"))
        .args([&fixture, Binaries::built()?.dir()])
        .arg(part)
        .env("RAISE_TO", NEWEST.to_string())
        .env("TMPDIR", loopback_dir())
        .output()?;
    let output = [done.stdout, done.stderr].concat();
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&output));
    Ok(())
}

/// Opens a part whose state names outside servers, which a test must not contact.
fn opens_in_namespace(release: Release, part: &str) -> Result<()> {
    let unshare = Command::new("unshare").args(["-rnm", "ip", "link", "set", "lo", "up"]).output();
    let can_isolate = unshare.is_ok_and(|output| output.status.success());
    if !test_skip::require(can_isolate, "needs user namespaces and iproute2") {
        return Ok(());
    }

    opens(release, part)
}

/// Opens a part whose state expires, with the clock of the day on which it was stored.
fn opens_at_its_time(release: Release, part: &str) -> Result<()> {
    if !test_skip::require(Command::new("faketime").output().is_ok(), "needs faketime") {
        return Ok(());
    }

    opens_in_namespace(release, part)
}

#[test]
fn a_manager_of_0_1_0_opens_before_and_after_the_level_rises() -> Result<()> {
    opens(Release::V0_1_0, "alone")
}

#[test]
#[ignore = "soak: compares the state of three managers; the gate opens one of them"]
fn a_cluster_of_0_1_0_restarts() -> Result<()> {
    opens(Release::V0_1_0, "all")
}

#[test]
fn an_agent_of_0_1_0_keeps_its_tasks_and_logs() -> Result<()> {
    opens(Release::V0_1_0, "agent")
}

#[test]
fn a_manager_of_0_2_0_opens_before_and_after_the_level_rises() -> Result<()> {
    opens(Release::V0_2_0, "alone")
}

#[test]
#[ignore = "soak: compares the state of three managers; the gate opens one of them"]
fn a_cluster_of_0_2_0_restarts() -> Result<()> {
    opens(Release::V0_2_0, "all")
}

#[test]
#[ignore = "soak: the gate opens the agents of the first and the last release"]
fn an_agent_of_0_2_0_keeps_its_tasks_and_logs() -> Result<()> {
    opens(Release::V0_2_0, "agent")
}

#[test]
fn backups_of_0_2_0_are_restored() -> Result<()> {
    opens(Release::V0_2_0, "backup")
}

#[test]
fn locked_managers_of_0_2_0_finish_the_rotation_of_their_root() -> Result<()> {
    opens(Release::V0_2_0, "locked")
}

#[test]
fn a_manager_of_0_3_0_opens_before_and_after_the_level_rises() -> Result<()> {
    opens(Release::V0_3_0, "alone")
}

#[test]
#[ignore = "soak: compares the state of three managers; the gate opens one of them"]
fn a_cluster_of_0_3_0_restarts() -> Result<()> {
    opens(Release::V0_3_0, "all")
}

#[test]
#[ignore = "soak: the gate opens the agents of the first and the last release"]
fn an_agent_of_0_3_0_keeps_its_tasks_and_logs() -> Result<()> {
    opens(Release::V0_3_0, "agent")
}

#[test]
#[ignore = "soak: the gate restores the backup of the site"]
fn backups_of_0_3_0_are_restored() -> Result<()> {
    opens(Release::V0_3_0, "backup")
}

#[test]
#[ignore = "soak: the gate unlocks the managers of 0.2.0"]
fn locked_managers_of_0_3_0_finish_the_rotation_of_their_root() -> Result<()> {
    opens(Release::V0_3_0, "locked")
}

#[test]
fn a_site_of_0_3_0_keeps_its_volumes_routes_and_users() -> Result<()> {
    opens_in_namespace(Release::V0_3_0, "site")
}

#[test]
fn a_manager_of_0_4_0_opens_before_and_after_the_level_rises() -> Result<()> {
    opens(Release::V0_4_0, "alone")
}

#[test]
#[ignore = "soak: compares the state of three managers; the gate opens one of them"]
fn a_cluster_of_0_4_0_restarts() -> Result<()> {
    opens(Release::V0_4_0, "all")
}

#[test]
#[ignore = "soak: the gate opens the agents of the first and the last release"]
fn an_agent_of_0_4_0_keeps_its_tasks_and_logs() -> Result<()> {
    opens(Release::V0_4_0, "agent")
}

#[test]
#[ignore = "soak: the gate restores the backup of the site"]
fn backups_of_0_4_0_are_restored() -> Result<()> {
    opens(Release::V0_4_0, "backup")
}

#[test]
#[ignore = "soak: the gate unlocks the managers of 0.2.0"]
fn locked_managers_of_0_4_0_finish_the_rotation_of_their_root() -> Result<()> {
    opens(Release::V0_4_0, "locked")
}

#[test]
#[ignore = "soak: the gate opens the site of 0.3.0"]
fn a_site_of_0_4_0_keeps_its_volumes_routes_and_users() -> Result<()> {
    opens_in_namespace(Release::V0_4_0, "site")
}

#[test]
#[ignore = "soak: the gate opens the projects of the last release"]
fn projects_of_0_4_0_keep_their_releases_middleware_and_credentials() -> Result<()> {
    opens_in_namespace(Release::V0_4_0, "app")
}

#[test]
fn a_manager_of_0_5_0_opens_before_and_after_the_level_rises() -> Result<()> {
    opens(Release::V0_5_0, "alone")
}

#[test]
#[ignore = "soak: compares the state of three managers; the gate opens one of them"]
fn a_cluster_of_0_5_0_restarts() -> Result<()> {
    opens(Release::V0_5_0, "all")
}

#[test]
#[ignore = "soak: the gate opens the agents of the first and the last release"]
fn an_agent_of_0_5_0_keeps_its_tasks_and_logs() -> Result<()> {
    opens(Release::V0_5_0, "agent")
}

#[test]
#[ignore = "soak: the gate restores the backup of the site"]
fn backups_of_0_5_0_are_restored() -> Result<()> {
    opens(Release::V0_5_0, "backup")
}

#[test]
#[ignore = "soak: the gate unlocks the managers of 0.2.0"]
fn locked_managers_of_0_5_0_finish_the_rotation_of_their_root() -> Result<()> {
    opens(Release::V0_5_0, "locked")
}

#[test]
#[ignore = "soak: the gate opens the site of 0.3.0"]
fn a_site_of_0_5_0_keeps_its_volumes_routes_and_users() -> Result<()> {
    opens_in_namespace(Release::V0_5_0, "site")
}

#[test]
#[ignore = "soak: the gate opens the projects of the last release"]
fn projects_of_0_5_0_keep_their_releases_middleware_and_credentials() -> Result<()> {
    opens_in_namespace(Release::V0_5_0, "app")
}

#[test]
#[ignore = "soak: the gate opens the history of the last release"]
fn a_manager_of_0_5_0_keeps_its_history_snapshots_and_receivers() -> Result<()> {
    opens_at_its_time(Release::V0_5_0, "ops")
}

#[test]
fn a_manager_of_0_6_0_opens_before_and_after_the_level_rises() -> Result<()> {
    opens(Release::V0_6_0, "alone")
}

#[test]
#[ignore = "soak: compares the state of three managers; the gate opens one of them"]
fn a_cluster_of_0_6_0_restarts() -> Result<()> {
    opens(Release::V0_6_0, "all")
}

#[test]
fn an_agent_of_0_6_0_keeps_its_tasks_and_logs() -> Result<()> {
    opens(Release::V0_6_0, "agent")
}

#[test]
#[ignore = "soak: the gate restores the backup of the site"]
fn backups_of_0_6_0_are_restored() -> Result<()> {
    opens(Release::V0_6_0, "backup")
}

#[test]
#[ignore = "soak: the gate unlocks the managers of 0.2.0"]
fn locked_managers_of_0_6_0_finish_the_rotation_of_their_root() -> Result<()> {
    opens(Release::V0_6_0, "locked")
}

#[test]
#[ignore = "soak: the gate opens the site of 0.3.0"]
fn a_site_of_0_6_0_keeps_its_volumes_routes_and_users() -> Result<()> {
    opens_in_namespace(Release::V0_6_0, "site")
}

#[test]
#[ignore = "soak: compares a large state several times"]
fn projects_of_0_6_0_keep_their_releases_middleware_and_credentials() -> Result<()> {
    opens_in_namespace(Release::V0_6_0, "app")
}

#[test]
#[ignore = "soak: compares a large state several times"]
fn a_manager_of_0_6_0_keeps_its_history_snapshots_and_receivers() -> Result<()> {
    opens_at_its_time(Release::V0_6_0, "ops")
}

#[test]
#[ignore = "soak: compares a large state several times"]
fn a_manager_of_0_6_0_keeps_its_git_sources_variables_and_previews() -> Result<()> {
    opens_at_its_time(Release::V0_6_0, "ship")
}

#[test]
#[ignore = "soak: restores the state of the part `ship` with restic"]
fn a_recovery_kit_of_0_6_0_is_restored() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }

    opens_at_its_time(Release::V0_6_0, "kit")
}
