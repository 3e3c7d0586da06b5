//! The areas of the soak, and the area that each test belongs to.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;

use super::suites::{Suite, Test, Tier};

/// A part of the soak that can run alone.
pub(super) struct Area {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) steps: &'static [Step],
}

/// One step of an area. The strings are arguments of cargo, except that of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// A command that only builds, so its time is not counted.
    Build(&'static str),
    /// A command that must succeed.
    Cargo(&'static str),
    /// A run of the simulator, which gets a first seed that no earlier soak had.
    FreshSeeds(&'static str),
    /// A script of the repository with its arguments, which must succeed.
    Script(&'static str),
    /// The tests that [`of_test`] assigns to the area.
    Tests,
    /// The rig's tests of these modules once more, with this value of `RIG_ENGINES`.
    OnEngines(&'static str, &'static [&'static str]),
}

/// Modules of the rig's tests that are in `rig-networks`.
const NETWORK_MODULES: [&str; 11] = [
    "addresses",
    "attachable",
    "connections",
    "doctor",
    "encryption",
    "hosts",
    "ingress",
    "ipv6",
    "network",
    "overlay",
    "publishing",
];

/// Modules of the rig's tests that are in `rig-docker`.
const DOCKER_MODULES: [&str; 8] = [
    "clients",
    "cluster_view",
    "engine_api",
    "exec",
    "import",
    "mixed_engines",
    "run_anywhere",
    "stock_engine",
];

/// Modules of the rig's tests that are in `rig-compose`.
const COMPOSE_MODULES: [&str; 6] = [
    "applications",
    "compose",
    "images",
    "rollout",
    "run_options",
    "users",
];

/// Modules of the rig's tests that depend most on the version of a node's engine.
const OLD_ENGINE_MODULES: [&str; 11] = [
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

const fn tests(name: &'static str, about: &'static str) -> Area {
    Area {
        name,
        about,
        steps: &[Step::Tests],
    }
}

/// All areas, in the order in which they run.
pub(super) const AREAS: &[Area] = &[
    tests("crates", "slow tests that belong to no other area"),
    tests("loopback", "all tests of real processes on loopback"),
    tests(
        "upgrades",
        "upgrades from each release, and its stored state",
    ),
    tests("rig", "tests on hosts with their own Docker Engines"),
    tests("rig-networks", "those of them that concern networks"),
    tests(
        "rig-docker",
        "those that concern the Engine API and stock engines",
    ),
    tests(
        "rig-compose",
        "those that concern compose projects, images and deploys",
    ),
    tests("rig-data", "those that concern volumes and their backups"),
    tests(
        "rig-machines",
        "those that set up and upgrade machines over SSH",
    ),
    Area {
        name: "rig-engines",
        about: "some of them again on the machine's older engine, and on mixed clusters",
        steps: &[
            Step::OnEngines("system", &OLD_ENGINE_MODULES),
            Step::OnEngines("28-containerd,system,28", &MIXED_ENGINE_MODULES),
        ],
    },
    Area {
        name: "machines",
        about: "two emulated machines with systemd, through an upgrade and a reboot",
        steps: &[
            Step::Build("build --locked --release -p swarmd -p swarmctl"),
            Step::Script("integration/rig/cluster.sh target/release"),
        ],
    },
    tests("requests", "100,000 requests while tasks are replaced"),
    tests(
        "shell-sim",
        "managers over a simulated network, with planted bugs",
    ),
    tests("torture", "random faults on real clusters"),
    Area {
        name: "sim",
        about: "500 fixed and 100 fresh seeds of the simulator, and its determinism",
        steps: &[
            BUILD_SIMULATOR,
            Step::Cargo("run -q --profile=sim -p swarm-sim -- --twice --seed 1 --seeds 3"),
            Step::Cargo("run -q --profile=sim -p swarm-sim -- --seeds 500 --ticks 10000"),
            Step::FreshSeeds("run -q --profile=sim -p swarm-sim -- --seeds 100 --ticks 10000"),
        ],
    },
    Area {
        name: "planted-bugs",
        about: "the simulator must find the bugs that are planted in it",
        steps: &[
            BUILD_SIMULATOR,
            Step::Cargo("run -q --profile=sim -p swarm-sim -- --bugs"),
        ],
    },
    Area {
        name: "instructions",
        about: "instruction counts of the leader's work and of hot paths",
        steps: &[
            Step::Build("build --locked --profile=sim -p growth"),
            Step::Cargo("run -q --profile=sim -p growth"),
            Step::Build("build --locked --release -p scheduler --example hot_paths"),
            Step::Build("build --locked --release -p orchestrator --example slot_paths"),
            Step::Cargo("xtask callgrind"),
        ],
    },
    Area {
        name: "rustdoc",
        about: "the documentation of the crates builds without warnings",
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
        ("integration", "loopback") => "loopback",
        ("integration", "rig") if test.name.contains(REQUESTS_TEST) => "requests",
        ("integration", "rig") if NETWORK_MODULES.contains(&module) => "rig-networks",
        ("integration", "rig") if DOCKER_MODULES.contains(&module) => "rig-docker",
        ("integration", "rig") if COMPOSE_MODULES.contains(&module) => "rig-compose",
        ("integration", "rig") if ["backups", "moves", "volumes"].contains(&module) => "rig-data",
        ("integration", "rig") if ["provision", "tutorial"].contains(&module) => "rig-machines",
        ("integration", "rig") => "rig",
        _ if test.tier == Tier::Gate => return None,
        ("shell-sim", _) => "shell-sim",
        ("torture", _) => "torture",
        _ => "crates",
    })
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
        let suite = Suite {
            package: package.to_owned(),
            target: target.to_owned(),
            ..Suite::default()
        };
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
            ("integration", "rig", "new::a", "rig"),
            ("integration", "rig", "overlay::a", "rig-networks"),
            ("integration", "rig", "exec::a", "rig-docker"),
            ("integration", "rig", "images::a", "rig-compose"),
            ("integration", "rig", "backups::a", "rig-data"),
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
            let file = crate::tidy::root().join(format!("integration/tests/rig/{module}.rs"));
            assert!(file.exists(), "{module}");
        }
    }

    #[test]
    fn of_the_gate_only_tests_of_real_clusters_are_repeated() {
        assert_eq!(area("store", "store", "a", Tier::Gate), None);
        assert_eq!(area("integration", "rig", "a", Tier::Gate), Some("rig"));
    }
}
