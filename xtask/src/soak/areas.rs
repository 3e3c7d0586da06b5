//! The areas of the soak, and the area that each test belongs to.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;

use super::suites::{Suite, Test, Tier};
use crate::workspace::target_dir;

/// A part of the soak that can run alone.
pub(super) struct Area {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The crates and paths that it is meant to test, separated by spaces.
    pub(super) covers: &'static str,
    /// The cargo commands that must run before any job starts, apart from the debug build.
    pub(super) builds: &'static [&'static str],
    pub(super) steps: &'static [Step],
    pub(super) schedule: Schedule,
}

/// On which occasion an area runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// In the release check.
    Release,
    /// One such area runs after each change that lands.
    Rotation,
    /// When something that it covers has changed.
    OnChange,
}

impl Turn {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Rotation => "rotation",
            Self::OnChange => "on change",
        }
    }
}

/// The areas of the release check, which has to fit into three hours with its builds.
const RELEASE_AREAS: [&str; 12] = [
    "upgrades",
    "rough",
    "drill",
    "loopback",
    "sim",
    "requests",
    "rig-backups",
    "rig-compose",
    "rig-data",
    "rig-networks",
    "rig-replication",
    "rig-undo",
];

/// The areas with real DRBD.
const DRBD_AREAS: [&str; 3] = ["drbd", "replication", "replication-life"];

/// When the jobs of an area run, within one soak.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schedule {
    /// In any lane.
    Shared,
    /// In any lane. Its jobs take many minutes, so they start early even before they are timed.
    Long,
    /// Last and one at a time, because they need an idle machine or take all processors.
    Alone,
    /// Like `Alone`, on emulated machines, which may take hours.
    Emulated,
}

impl Area {
    pub(super) fn runs_alone(&self) -> bool {
        matches!(self.schedule, Schedule::Alone | Schedule::Emulated)
    }

    pub(super) fn turn(&self) -> Turn {
        if RELEASE_AREAS.contains(&self.name) {
            Turn::Release
        } else if DRBD_AREAS.contains(&self.name) {
            Turn::OnChange
        } else {
            Turn::Rotation
        }
    }

    /// The time that is assumed for a job that has not passed yet.
    pub(super) fn estimated_job_time(&self) -> Duration {
        Duration::from_secs(if self.schedule == Schedule::Long { 20 * 60 } else { 60 })
    }

    /// The time after which a job is taken to hang.
    pub(super) fn job_time_limit(&self) -> Duration {
        let minutes = match self.schedule {
            Schedule::Shared => 45,
            Schedule::Long | Schedule::Alone => 2 * 60,
            Schedule::Emulated => 6 * 60,
        };
        Duration::from_secs(minutes * 60)
    }

    /// The options of cargo that build its test programs.
    pub(super) fn test_targets(&self) -> Vec<&'static str> {
        let target = |step: &Step| match step {
            Step::Tests(target) => Some(*target),
            Step::OnEngines(..) => Some(RIG),
            _ => None,
        };
        self.steps.iter().filter_map(target).collect()
    }

    /// The directory of the `swarmd` and `swarmctl` that it runs.
    pub(super) fn programs(&self) -> PathBuf {
        target_dir().join(if self.builds == PROGRAMS { "release" } else { "debug" })
    }
}

/// One step of an area.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A program in the target directory, with its arguments.
    Program(&'static str),
    /// Such a program that has an exit code of its own for missed targets.
    Measure(&'static str),
    /// A cargo command that must succeed.
    Cargo(&'static str),
    /// A run of the simulator, which gets a first seed that no earlier soak has passed with.
    FreshSeeds(&'static str),
    /// A script of the repository with its options, which also gets the directory of the programs.
    Script(&'static str),
    /// A script of the repository, which gets no arguments.
    PlainScript(&'static str),
    /// The tests that [`of_test`] assigns to the area, and the option of cargo that builds them.
    Tests(&'static str),
    /// The rig's tests of these modules once more, with this value of `RIG_ENGINES`.
    OnEngines(&'static str, &'static [&'static str]),
}

impl Step {
    /// Its command, unless it runs tests.
    pub(super) fn command_line(self) -> Option<&'static str> {
        match self {
            Self::Program(line)
            | Self::Measure(line)
            | Self::Cargo(line)
            | Self::FreshSeeds(line)
            | Self::Script(line)
            | Self::PlainScript(line) => Some(line),
            Self::Tests(_) | Self::OnEngines(..) => None,
        }
    }
}

/// Modules of the rig's tests that are in `rig-networks`.
const NETWORK_MODULES: [&str; 13] = [
    "addresses",
    "attachable",
    "connections",
    "doctor",
    "encryption",
    "hosts",
    "ingress",
    "ipv6",
    "mtu",
    "network",
    "overlay",
    "publishing",
    "sites",
];

/// Modules of the rig's tests that are in `rig-docker`.
const DOCKER_MODULES: [&str; 10] = [
    "clients",
    "cluster_view",
    "engine_api",
    "exec",
    "import",
    "lan",
    "mixed_engines",
    "panels",
    "run_anywhere",
    "stock_engine",
];

/// Modules of the rig's tests that are in `rig-compose`.
const COMPOSE_MODULES: [&str; 14] = [
    "applications",
    "compose",
    "daily",
    "git",
    "images",
    "one_machine",
    "popular_files",
    "release_data",
    "releases",
    "rollout",
    "run_options",
    "shared_networks",
    "uploads",
    "users",
];

/// Modules of the rig's tests that are in `rig-data`.
const DATA_MODULES: [&str; 7] = [
    "data_differential",
    "host_paths",
    "moves",
    "project_data",
    "single_copy",
    "volumes",
    "writers",
];

/// Modules of the rig's tests that are in `rig-backups`.
const BACKUP_MODULES: [&str; 4] = ["backups", "console", "generations", "node_loss"];

/// Modules of the rig's tests that depend most on the version of a node's engine.
const OLD_ENGINE_MODULES: [&str; 12] = [
    "kept_logs",
    "attachable",
    "cluster_view",
    "containers",
    "ends",
    "engine_api",
    "engines",
    "exec",
    "import",
    "overlay",
    "rollout",
    "stock_engine",
];

/// Modules of the rig's tests in which the engines of different nodes work together.
const MIXED_ENGINE_MODULES: [&str; 4] = ["cluster_view", "exec", "overlay", "run_anywhere"];

/// What the names of the tests in the area `requests` contain.
const REQUESTS_TEST: &str = "::none_of_100_000_requests_fails";

/// One command builds both, because `growth` alone would get dependencies with other features.
const BUILD_SIMULATOR: &str = "build --locked --profile=sim -p swarm-sim -p growth";

/// All real clusters run this build, which is the one that the README describes. Unlike the debug
/// build, it has the default features, and so the allocator that tests of memory assume.
const PROGRAMS: &[&str] = &["build --locked --release -p swarmd -p swarmctl"];

const RIG: &str = "--test=rig";
const RIG_TESTS: &[Step] = &[Step::Tests(RIG)];
const LOOPBACK_TESTS: &[Step] = &[Step::Tests("--test=loopback")];

const REPLICATION: &str = "volume-replication volume-replication-lifecycle volume-replica \
                           volume-drbd dataplane \
                           volume-claims volume-operations volume-runner \
                           crates/api/control/src/volume crates/shell/manager/src/volumes \
                           crates/shell/node/src/volumes crates/shell/executor-docker/src/volumes \
                           integration/rig/drbd integration/rig/machines.sh \
                           integration/rig/small-init.sh integration/rig/weed.sh";

/// All areas.
pub(super) const AREAS: &[Area] = &[
    Area {
        name: "crates",
        about: "slow tests that belong to no other area",
        covers: "crates cmd",
        builds: &[],
        steps: &[Step::Tests("--all-targets")],
        schedule: Schedule::Shared,
    },
    Area {
        name: "loopback",
        about: "all tests of real processes on loopback",
        covers: "crates/core crates/api crates/client crates/shell swarmd swarmctl",
        builds: PROGRAMS,
        steps: LOOPBACK_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "year",
        about: "a thousand deploys with failures: resources level off, and each is reported",
        covers: "control releases monitoring manager raft-store",
        builds: PROGRAMS,
        steps: LOOPBACK_TESTS,
        schedule: Schedule::Long,
    },
    Area {
        name: "upgrades",
        about: "upgrades from each release, and its stored state",
        covers: "wire rpc seal disk-storage cluster-state types integration/fixtures",
        builds: PROGRAMS,
        steps: LOOPBACK_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "histories",
        about: "generated histories of a compose project, on loopback and on real engines",
        covers: "compose deploy control control-base admission releases access volume-claims \
                 allocator orchestrator",
        builds: PROGRAMS,
        steps: &[Step::Tests("--test=histories")],
        schedule: Schedule::Long,
    },
    Area {
        name: "rig",
        about: "tests on hosts with their own Docker Engines",
        covers: "agent executor executor-docker task-lifecycle integration/rig",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-networks",
        about: "networks and the ingress, on hosts",
        covers: "dataplane overlay ingress-routes ingress-proxy ingress-acme executor-docker \
                 ingress-traefik ingress-rules",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-entry",
        about: "floating addresses and DNS records, on hosts",
        covers: "ingress-entry ingress-rules ingress-dns ingress-acme",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-docker",
        about: "the Engine API and stock engines, on hosts",
        covers: "docker-server docker-api docker-json swarm-import",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-compose",
        about: "compose projects, images and users, on hosts",
        covers: "compose deploy run-options executor-docker image-archive registry-auth policy \
                 access privileges releases admission build-runner git-runner integration/apps",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-data",
        about: "volumes, host paths, project data and moves, on hosts",
        covers: "volume-claims volume-runner sandbox compose deploy crates/api/control/src/volume \
                 admission volume-replica crates/shell/executor-docker/src/volumes",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-replication",
        about: "replicated volumes beside every other operation on data, with a fake DRBD",
        covers: "volume-replication volume-replication-lifecycle volume-drbd volume-replica \
                 volume-operations volume-runner",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-recipes",
        about: "the manual's clustered databases, through maintenance and power cuts",
        covers: "members docs/recipes",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-undo",
        about: "upgrades of PostgreSQL and MariaDB, their snapshots and their undo, on hosts",
        covers: "volume-operations volume-runner releases",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-backups",
        about: "backups, restores and the recovery of nodes, on hosts",
        covers: "volume-claims volume-operations volume-runner sandbox web-console stack-copies \
                 crates/api/control/src/volume crates/api/control/src/node_loss",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rig-machines",
        about: "setting up machines over SSH, and the tutorial",
        covers: "provision packaging docs/tutorial.md docs/guides/restore-one-file.md",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Shared,
    },
    Area {
        name: "rough",
        about: "an upgraded cluster with two engines, NAT, a small MTU and a wrong clock",
        covers: "dataplane overlay ingress-proxy ingress-rules ingress-entry transport provision \
                 docs/tutorial.md integration/rig/hosts.sh",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Long,
    },
    Area {
        name: "drill",
        about: "an application from Docker Compose to the loss of each machine, on hosts",
        covers: "deploy releases provision ingress-entry volume-operations volume-replication \
                 crates/api/control/src/node_loss integration/apps integration/rig/drill \
                 integration/rig/drbd/bed.py integration/rig/drbd/bucket.py \
                 integration/tests/rig/postgres-image.sh integration/rig/sshd.sh \
                 integration/rig/hosts.sh integration/rig/weed.sh",
        builds: PROGRAMS,
        steps: &[Step::Script("integration/rig/drill/drill.py")],
        schedule: Schedule::Long,
    },
    Area {
        name: "rig-engines",
        about: "some tests on hosts again, with an older engine and mixed ones",
        covers: "executor-docker docker-server",
        builds: PROGRAMS,
        steps: &[
            Step::OnEngines("system", &OLD_ENGINE_MODULES),
            Step::OnEngines("like-29,system,28", &MIXED_ENGINE_MODULES),
        ],
        schedule: Schedule::Shared,
    },
    Area {
        name: "machines",
        about: "two emulated machines with systemd, through an upgrade and a reboot",
        covers: "packaging provision dataplane swarmd integration/rig/cluster.sh \
                 integration/rig/machines.sh integration/rig/sshd.sh",
        builds: PROGRAMS,
        steps: &[Step::Script("integration/rig/cluster.sh")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "reboots",
        about: "three emulated machines, created by a driver, and rebooted and patched in turn",
        covers: "provision reboots crates/shell/node/src/reboot.rs \
                 crates/shell/manager/src/leader/reboots.rs integration/rig/reboots.sh \
                 integration/rig/machines.sh integration/rig/sshd.sh \
                 integration/rig/swarmctl-driver-qemu",
        builds: PROGRAMS,
        steps: &[Step::Script("integration/rig/reboots.sh")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "cloud-image",
        about: "two emulated machines from a cloud image, with the built-in driver for QEMU",
        covers: "provision packaging integration/rig/cloud-image.sh integration/rig/machines.sh \
                 integration/rig/sshd.sh",
        builds: PROGRAMS,
        steps: &[Step::Script("integration/rig/cloud-image.sh")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "platforms",
        about: "debug builds for all targets, an emulated arm64 manager, and the static client",
        covers: "packaging xtask/src/package xtask/src/package.rs xtask/src/release \
                 xtask/src/release.rs integration/platforms.sh Cargo.lock",
        // The script builds its own programs.
        builds: &[],
        steps: &[Step::PlainScript("integration/platforms.sh")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "drbd",
        about: "what replicated volumes assume about DRBD, on emulated machines",
        covers: "integration/rig/drbd integration/rig/machines.sh integration/rig/small-init.sh",
        builds: &[],
        steps: &[Step::PlainScript("integration/rig/drbd/suite.py")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "replication",
        about: "a replicated volume through power cuts and partitions, on emulated machines",
        covers: REPLICATION,
        builds: PROGRAMS,
        steps: &[Step::Script("integration/rig/drbd/cluster.py")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "replication-life",
        about: "a replicated volume from its conversion to its removal, on emulated machines",
        covers: REPLICATION,
        builds: PROGRAMS,
        steps: &[Step::Script("integration/rig/drbd/life.py")],
        schedule: Schedule::Emulated,
    },
    Area {
        name: "requests",
        about: "100,000 requests while tasks are replaced",
        covers: "dataplane ingress-proxy",
        builds: PROGRAMS,
        steps: RIG_TESTS,
        schedule: Schedule::Alone,
    },
    Area {
        name: "shell-sim",
        about: "managers over a simulated network, with planted bugs",
        covers: "shell-sim manager raft-store transport agent",
        builds: &[],
        steps: &[Step::Tests("--test=seeds")],
        schedule: Schedule::Long,
    },
    Area {
        name: "torture",
        about: "random faults on real clusters",
        covers: "torture raft-node disk-storage raft-store manager",
        builds: PROGRAMS,
        steps: &[Step::Tests("--test=smoke")],
        schedule: Schedule::Alone,
    },
    Area {
        name: "sim",
        about: "500 fixed and 600 fresh seeds of the simulator, and its determinism",
        covers: "crates/core control access reboots releases sim invariants swarm-sim",
        builds: &[BUILD_SIMULATOR],
        steps: &[
            Step::Program("sim/swarm-sim --twice --seed 1 --seeds 3"),
            Step::Program("sim/swarm-sim --seeds 500 --ticks 10000"),
            Step::FreshSeeds("sim/swarm-sim --seeds 100 --ticks 10000"),
            Step::FreshSeeds("sim/swarm-sim --volumes --seeds 500 --ticks 5000"),
            Step::FreshSeeds("sim/swarm-sim --survival --seeds 300"),
        ],
        schedule: Schedule::Alone,
    },
    Area {
        name: "planted-bugs",
        about: "the simulator must find the bugs that are planted in it",
        covers: "sim invariants leadership swarm-sim",
        builds: &[BUILD_SIMULATOR],
        steps: &[Step::Program("sim/swarm-sim --bugs")],
        schedule: Schedule::Alone,
    },
    Area {
        name: "planted-rules",
        about: "unit tests must notice when a rule that protects data is turned off",
        covers: "control admission releases access monitoring members volume-claims \
                 volume-operations allocator integration/planted_rules.py",
        builds: &[],
        steps: &[Step::PlainScript("integration/planted_rules.py")],
        schedule: Schedule::Alone,
    },
    Area {
        name: "instructions",
        about: "instruction counts of the leader's work and of hot paths",
        covers: "scheduler orchestrator cluster-state growth",
        builds: &[
            BUILD_SIMULATOR,
            "build --locked --profile=dist -p scheduler --example hot_paths",
            "build --locked --profile=dist -p orchestrator --example slot_paths",
        ],
        steps: &[Step::Measure("sim/growth"), Step::Measure("debug/xtask callgrind")],
        schedule: Schedule::Long,
    },
    Area {
        name: "rustdoc",
        about: "the documentation of the crates builds without warnings",
        covers: "crates",
        builds: &[],
        steps: &[Step::Cargo("doc --locked --workspace --no-default-features --no-deps --lib")],
        schedule: Schedule::Alone,
    },
];

/// The area with this name.
pub(super) fn named(name: &str) -> anyhow::Result<&'static Area> {
    let found = AREAS.iter().find(|area| area.name == name);
    found.with_context(|| format!("there is no area {name}\nhint: see `cargo xtask soak --list`"))
}

/// The area that runs a test, if any does. Every slow test has one. The areas of real clusters
/// also repeat their tests of the gate, so that one area covers a change to what it is about.
pub(super) fn of_test(suite: &Suite, test: &Test) -> Option<&'static str> {
    let module = test.name.split("::").next().unwrap_or_default();
    Some(match (suite.package.as_str(), suite.target.as_str()) {
        _ if test.tier == Tier::Manual => return None,
        ("integration", "loopback")
            if ["migration", "upgrades", "stored_state"].contains(&module) =>
        {
            "upgrades"
        }
        ("integration", "loopback") if module == "year" => "year",
        ("integration", "loopback") => "loopback",
        ("integration", "histories") => "histories",
        ("integration", "rig") if test.name.contains(REQUESTS_TEST) => "requests",
        ("integration", "rig") if NETWORK_MODULES.contains(&module) => "rig-networks",
        ("integration", "rig") if ["members", "recipes"].contains(&module) => "rig-recipes",
        ("integration", "rig") if module == "entry" => "rig-entry",
        ("integration", "rig") if module.starts_with("replicat") => "rig-replication",
        ("integration", "rig") if DOCKER_MODULES.contains(&module) => "rig-docker",
        ("integration", "rig") if COMPOSE_MODULES.contains(&module) => "rig-compose",
        ("integration", "rig") if DATA_MODULES.contains(&module) => "rig-data",
        ("integration", "rig") if ["database_upgrades", "postgres"].contains(&module) => "rig-undo",
        ("integration", "rig") if BACKUP_MODULES.contains(&module) => "rig-backups",
        ("integration", "rig") if ["provision", "tutorial"].contains(&module) => "rig-machines",
        ("integration", "rig") if module == "rough" => "rough",
        ("integration", "rig") => "rig",
        _ if test.tier == Tier::Gate => return None,
        ("shell-sim", "seeds") => "shell-sim",
        ("torture", "smoke") => "torture",
        _ => "crates",
    })
}

/// Whether a file may define a test of an area.
pub(super) fn may_have_tests(area: &Area, file: &str) -> bool {
    let Some(stem) = file.strip_suffix(".rs") else { return false };

    let (package, target, module) = match stem.split('/').collect::<Vec<_>>()[..] {
        ["integration", "tests", target, module, ..] => ("integration", target, module),
        ["integration", package, "tests", target, ..] => (package, target, ""),
        _ => ("", "", ""),
    };
    let suite = Suite { package: package.into(), target: target.into(), ..Suite::default() };
    let test = Test { name: module.to_owned(), tier: Tier::Soak };

    let is_in_its_program = area.test_targets().contains(&format!("--test={target}").as_str());
    let is_on_other_engines =
        |step: &Step| matches!(step, Step::OnEngines(_, modules) if modules.contains(&module));
    let is_selected_otherwise =
        module == "main" || area.name == "requests" || area.steps.iter().any(is_on_other_engines);
    of_test(&suite, &test) == Some(area.name) || (is_in_its_program && is_selected_otherwise)
}

/// Whether a test is one of the rig in one of these modules, and needs no input from outside.
pub(super) fn is_rig_test_of(modules: &[&str], suite: &Suite, test: &Test) -> bool {
    let module = test.name.split("::").next().unwrap_or_default();
    let is_on_rig = of_test(suite, test).is_some_and(|area| area.starts_with("rig"));
    is_on_rig && modules.contains(&module)
}

/// The first of the fresh seeds: each second has a hundred of its own.
pub(super) fn fresh_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_secs() * 100
}

#[cfg(test)]
mod tests {
    use super::*;

    fn area(package: &str, target: &str, name: &str, tier: Tier) -> Option<&'static str> {
        let suite =
            Suite { package: package.to_owned(), target: target.to_owned(), ..Suite::default() };
        let name = name.to_owned();
        of_test(&suite, &Test { name, tier })
    }

    #[test]
    fn a_slow_test_of_any_crate_is_in_an_area_that_runs_tests() {
        for (package, target, name, expected) in [
            ("new-crate", "it", "a", "crates"),
            ("agent", "loopback", "a", "crates"),
            ("integration", "new", "a", "crates"),
            ("integration", "loopback", "new::a", "loopback"),
            ("integration", "loopback", "upgrades::a", "upgrades"),
            ("integration", "histories", "a", "histories"),
            ("integration", "rig", "new::a", "rig"),
            ("integration", "rig", "overlay::a", "rig-networks"),
            ("integration", "rig", "entry::link::a", "rig-entry"),
            ("integration", "rig", "exec::a", "rig-docker"),
            ("integration", "rig", "images::a", "rig-compose"),
            ("integration", "rig", "backups::a", "rig-backups"),
            ("integration", "rig", "moves::a", "rig-data"),
            ("integration", "rig", "provision::a", "rig-machines"),
            ("integration", "rig", "rough::a", "rough"),
            ("integration", "rig", REQUESTS_TEST, "requests"),
            ("shell-sim", "seeds", "a", "shell-sim"),
            ("torture", "smoke", "a", "torture"),
            ("torture", "torture", "a", "crates"),
        ] {
            assert_eq!(area(package, target, name, Tier::Soak), Some(expected));
            let built = named(expected).unwrap().test_targets();
            assert!(built == ["--all-targets"] || built == [format!("--test={target}")], "{name}");
            assert_eq!(area(package, target, name, Tier::Manual), None);
        }
    }

    #[test]
    fn an_area_knows_the_files_that_may_add_a_test_to_it() {
        let areas_of = |file| -> Vec<_> {
            AREAS.iter().filter(|area| may_have_tests(area, file)).map(|area| area.name).collect()
        };
        assert_eq!(areas_of("integration/tests/rig/moves.rs"), ["rig-data", "requests"]);
        assert_eq!(
            areas_of("integration/tests/rig/exec/a.rs"),
            ["rig-docker", "rig-engines", "requests"]
        );
        assert_eq!(
            areas_of("integration/tests/loopback/main.rs"),
            ["loopback", "year", "upgrades"]
        );
        assert_eq!(areas_of("integration/torture/tests/smoke.rs"), ["torture"]);
        assert_eq!(areas_of("integration/tests/new.rs"), ["crates"]);
        assert_eq!(areas_of("crates/core/types/src/lib.rs"), ["crates"]);
        assert!(areas_of("integration/tests/rig/versions.py").is_empty());
    }

    #[test]
    fn real_clusters_run_optimized_programs_with_their_allocator() {
        let runs_clusters = |area: &&Area| area.steps == RIG_TESTS || area.steps == LOOPBACK_TESTS;
        for area in AREAS.iter().filter(runs_clusters) {
            assert!(area.programs().ends_with("release"), "{}", area.name);
        }
        assert!(!PROGRAMS[0].contains("features"));
    }

    #[test]
    fn the_areas_with_a_turn_of_their_own_exist() {
        for name in RELEASE_AREAS.iter().chain(&DRBD_AREAS) {
            named(name).unwrap();
        }
    }

    #[test]
    fn the_modules_that_run_on_other_engines_exist() {
        for module in OLD_ENGINE_MODULES.iter().chain(&MIXED_ENGINE_MODULES) {
            let file = crate::workspace::root().join(format!("integration/tests/rig/{module}.rs"));
            assert!(file.exists(), "{module}");
        }
    }

    #[test]
    fn of_the_gate_only_tests_of_real_clusters_are_repeated() {
        assert_eq!(area("store", "store", "a", Tier::Gate), None);
        assert_eq!(area("integration", "rig", "a", Tier::Gate), Some("rig"));
    }
}
