//! The areas of the soak, and the area that each test belongs to.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;

use super::suites::{Suite, Test, Tier};

/// A part of the soak that can run alone.
pub(super) struct Area {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The crates and paths that it is meant to test, separated by spaces.
    pub(super) covers: &'static str,
    /// The crates and paths that it runs. It also depends on the dependencies of those crates.
    pub(super) runs: &'static str,
    pub(super) steps: &'static [Step],
}

impl Area {
    /// Whether it needs an idle machine, or would take all processors from the other lanes.
    pub(super) fn runs_alone(&self) -> bool {
        [
            "loopback",
            "machines",
            "reboots",
            "drbd",
            "replication",
            "replication-life",
            "drill-replicated",
            "requests",
            "torture",
            "sim",
            "planted-bugs",
            "planted-rules",
        ]
        .contains(&self.name)
    }
}

/// One step of an area.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A cargo command that runs before any area starts.
    Build(&'static str),
    /// A program in the target directory, with its arguments.
    Program(&'static str),
    /// A cargo command that must succeed.
    Cargo(&'static str),
    /// A run of the simulator, which gets a first seed that no earlier soak had.
    FreshSeeds(&'static str),
    /// A script of the repository with its options, which also gets the directory of the programs.
    Script(&'static str),
    /// A script of the repository, which gets no arguments.
    PlainScript(&'static str),
    /// The tests that [`of_test`] assigns to the area.
    Tests,
    /// The rig's tests of these modules once more, with this value of `RIG_ENGINES`.
    OnEngines(&'static str, &'static [&'static str]),
}

/// Modules of the rig's tests that are in `rig-networks`.
const NETWORK_MODULES: [&str; 12] = [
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
const COMPOSE_MODULES: [&str; 11] = [
    "applications",
    "compose",
    "daily",
    "images",
    "one_machine",
    "release_data",
    "releases",
    "rollout",
    "run_options",
    "shared_networks",
    "users",
];

/// Modules of the rig's tests that are in `rig-data`.
const DATA_MODULES: [&str; 6] =
    ["data_differential", "host_paths", "moves", "project_data", "single_copy", "volumes"];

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

const BUILD_SIMULATOR: Step = Step::Build("build --locked --profile=sim -p swarm-sim");

/// All real clusters run this build, which is the one that the README describes.
const BUILD_PROGRAMS: Step = Step::Build("build --locked --release -p swarmd -p swarmctl");

const CLUSTER_TESTS: &[Step] = &[BUILD_PROGRAMS, Step::Tests];
const CLUSTERS: &str = "swarmd swarmctl integration packaging";
const REPLICATION: &str = "replication replication-lifecycle replicated-volume drbd dataplane \
                           crates/api/control/src/volume integration/rig";
const DRILL: &str = "deploy provision ingress-entry volume-operations replication \
                     crates/api/control/src/node_loss integration/apps integration/rig";
const EVERYTHING: &str = "crates cmd integration xtask";

/// All areas, in the order in which they start.
pub(super) const AREAS: &[Area] = &[
    Area {
        name: "crates",
        about: "slow tests that belong to no other area",
        covers: "crates cmd",
        runs: EVERYTHING,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "loopback",
        about: "all tests of real processes on loopback",
        covers: "crates/core crates/api crates/client crates/shell swarmd swarmctl",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "year",
        about: "a thousand deploys with failures: resources level off, and each is reported",
        covers: "control manager replicated-store",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "upgrades",
        about: "upgrades from each release, and its stored state",
        covers: "wire rpc seal disk-storage cluster-state types integration/fixtures",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "histories",
        about: "generated histories of a compose project, on loopback and on real engines",
        covers: "compose deploy control volume-claims allocator orchestrator",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig",
        about: "tests on hosts with their own Docker Engines",
        covers: "agent executor executor-docker task-lifecycle integration/rig",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-networks",
        about: "networks and the ingress, on hosts",
        covers: "dataplane overlay ingress-routes ingress-proxy ingress-acme executor-docker \
                 traefik-labels",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-entry",
        about: "floating addresses and DNS records, on hosts",
        covers: "ingress-entry ingress-dns ingress-acme",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-docker",
        about: "the Engine API and stock engines, on hosts",
        covers: "docker-server docker-api docker-json swarm-import",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-compose",
        about: "compose projects, images and users, on hosts",
        covers: "compose deploy run-options executor-docker image-archive registry-auth policy \
                 crates/api/control/src/access integration/apps",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-data",
        about: "volumes, host paths, project data and moves, on hosts",
        covers: "volume-claims volume-runner sandbox compose deploy crates/api/control/src/volume \
                 replicated-volume crates/shell/executor-docker/src/volumes",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-recipes",
        about: "the manual's clustered databases, through maintenance and power cuts",
        covers: "members docs/recipes",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-undo",
        about: "upgrades of PostgreSQL and MariaDB, their snapshots and their undo, on hosts",
        covers: "volume-operations volume-runner crates/api/control/src/release",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-backups",
        about: "backups, restores and the recovery of nodes, on hosts",
        covers: "volume-claims volume-operations volume-runner sandbox web-console \
                 crates/api/control/src/volume crates/api/control/src/node_loss",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "rig-machines",
        about: "setting up machines over SSH, and the tutorial",
        covers: "provision packaging docs/tutorial.md docs/guides/restore-one-file.md",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "drill",
        about: "an application from Docker Compose to the loss of each machine, on hosts",
        covers: DRILL,
        runs: CLUSTERS,
        steps: &[BUILD_PROGRAMS, Step::Script("integration/rig/drill/drill.py")],
    },
    Area {
        name: "rig-engines",
        about: "some tests on hosts again, with an older engine and mixed ones",
        covers: "executor-docker docker-server",
        runs: CLUSTERS,
        steps: &[
            BUILD_PROGRAMS,
            Step::OnEngines("system", &OLD_ENGINE_MODULES),
            Step::OnEngines("28-containerd,system,28", &MIXED_ENGINE_MODULES),
        ],
    },
    Area {
        name: "machines",
        about: "two emulated machines with systemd, through an upgrade and a reboot",
        covers: "packaging provision dataplane swarmd integration/rig",
        runs: CLUSTERS,
        steps: &[BUILD_PROGRAMS, Step::Script("integration/rig/cluster.sh")],
    },
    Area {
        name: "reboots",
        about: "three emulated machines, created by a driver, and rebooted and patched in turn",
        covers: "provision crates/api/control/src/reboot integration/rig",
        runs: CLUSTERS,
        steps: &[BUILD_PROGRAMS, Step::Script("integration/rig/reboots.sh")],
    },
    Area {
        name: "drbd",
        about: "what replicated volumes assume about DRBD, on emulated machines",
        covers: "integration/rig",
        runs: "integration/rig",
        steps: &[Step::PlainScript("integration/rig/drbd/suite.py")],
    },
    Area {
        name: "replication",
        about: "a replicated volume through power cuts and partitions, on emulated machines",
        covers: REPLICATION,
        runs: CLUSTERS,
        steps: &[BUILD_PROGRAMS, Step::Script("integration/rig/drbd/cluster.py")],
    },
    Area {
        name: "replication-life",
        about: "a replicated volume from its conversion to its removal, on emulated machines",
        covers: REPLICATION,
        runs: CLUSTERS,
        steps: &[BUILD_PROGRAMS, Step::Script("integration/rig/drbd/life.py")],
    },
    Area {
        name: "drill-replicated",
        about: "the drill with replicated volumes, on emulated machines with systemd",
        covers: DRILL,
        runs: CLUSTERS,
        steps: &[BUILD_PROGRAMS, Step::Script("integration/rig/drill/drill.py --replicated")],
    },
    Area {
        name: "requests",
        about: "100,000 requests while tasks are replaced",
        covers: "dataplane ingress-proxy",
        runs: CLUSTERS,
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "shell-sim",
        about: "managers over a simulated network, with planted bugs",
        covers: "shell-sim manager replicated-store transport agent",
        runs: "shell-sim",
        steps: &[Step::Tests],
    },
    Area {
        name: "torture",
        about: "random faults on real clusters",
        covers: "torture raft-node disk-storage replicated-store manager",
        runs: "torture swarmd swarmctl",
        steps: CLUSTER_TESTS,
    },
    Area {
        name: "sim",
        about: "500 fixed and 600 fresh seeds of the simulator, and its determinism",
        covers: "crates/core control sim invariants swarm-sim",
        runs: "swarm-sim",
        steps: &[
            BUILD_SIMULATOR,
            Step::Program("sim/swarm-sim --twice --seed 1 --seeds 3"),
            Step::Program("sim/swarm-sim --seeds 500 --ticks 10000"),
            Step::FreshSeeds("sim/swarm-sim --seeds 100 --ticks 10000"),
            Step::FreshSeeds("sim/swarm-sim --volumes --seeds 500 --ticks 5000"),
        ],
    },
    Area {
        name: "planted-bugs",
        about: "the simulator must find the bugs that are planted in it",
        covers: "sim invariants leadership swarm-sim",
        runs: "swarm-sim",
        steps: &[BUILD_SIMULATOR, Step::Program("sim/swarm-sim --bugs")],
    },
    Area {
        name: "planted-rules",
        about: "unit tests must notice when a rule that protects data is turned off",
        covers: "control volume-claims volume-operations allocator integration/planted_rules.py",
        runs: "control",
        steps: &[Step::PlainScript("integration/planted_rules.py")],
    },
    Area {
        name: "instructions",
        about: "instruction counts of the leader's work and of hot paths",
        covers: "scheduler orchestrator cluster-state growth",
        runs: "growth scheduler orchestrator xtask",
        steps: &[
            Step::Build("build --locked --profile=sim -p growth"),
            Step::Build("build --locked --profile=dist -p scheduler --example hot_paths"),
            Step::Build("build --locked --profile=dist -p orchestrator --example slot_paths"),
            Step::Program("sim/growth"),
            Step::Cargo("xtask callgrind"),
        ],
    },
    Area {
        name: "rustdoc",
        about: "the documentation of the crates builds without warnings",
        covers: "crates",
        runs: EVERYTHING,
        steps: &[Step::Cargo("doc --locked --workspace --no-deps --lib")],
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
        ("integration", "loopback") if ["upgrades", "stored_state"].contains(&module) => "upgrades",
        ("integration", "loopback") if module == "year" => "year",
        ("integration", "loopback") => "loopback",
        ("integration", "histories") => "histories",
        ("integration", "rig") if test.name.contains(REQUESTS_TEST) => "requests",
        ("integration", "rig") if NETWORK_MODULES.contains(&module) => "rig-networks",
        ("integration", "rig") if ["members", "recipes"].contains(&module) => "rig-recipes",
        ("integration", "rig") if module == "entry" => "rig-entry",
        ("integration", "rig") if DOCKER_MODULES.contains(&module) => "rig-docker",
        ("integration", "rig") if COMPOSE_MODULES.contains(&module) => "rig-compose",
        ("integration", "rig") if DATA_MODULES.contains(&module) => "rig-data",
        ("integration", "rig") if module == "database_upgrades" => "rig-undo",
        ("integration", "rig") if BACKUP_MODULES.contains(&module) => "rig-backups",
        ("integration", "rig") if ["provision", "tutorial"].contains(&module) => "rig-machines",
        ("integration", "rig") => "rig",
        _ if test.tier == Tier::Gate => return None,
        ("shell-sim", _) => "shell-sim",
        ("torture", _) => "torture",
        _ => "crates",
    })
}

/// The area of the tests in a file below `integration/tests`.
pub(super) fn of_file(file: &Path) -> Option<&'static str> {
    let (target, rest) = file.to_str()?.strip_prefix("integration/tests/")?.split_once('/')?;
    let suite =
        Suite { package: "integration".to_owned(), target: target.to_owned(), ..Suite::default() };
    let name = rest.split(['/', '.']).next()?.to_owned();
    of_test(&suite, &Test { name, tier: Tier::Soak })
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
            ("integration", "rig", REQUESTS_TEST, "requests"),
            ("shell-sim", "seeds", "a", "shell-sim"),
            ("torture", "smoke", "a", "torture"),
        ] {
            assert_eq!(area(package, target, name, Tier::Soak), Some(expected));
            assert!(named(expected).unwrap().steps.contains(&Step::Tests));
            assert_eq!(area(package, target, name, Tier::Manual), None);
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
