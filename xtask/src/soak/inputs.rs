//! Finds the files that a job depends on, and hashes them.
//!
//! A job depends on the crates and paths that its area names, without their tests. A test also
//! depends on its own function, and on the test code that it can reach: its module, the modules
//! that those use, and the scripts and pages that they name.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::areas::{self, Area};
use super::jobs::TestId;
use super::test_file::{TestFile, hash};
use crate::workspace::Workspace;

/// Every job depends on these.
const COMMON: [&str; 4] = [".cargo", "Cargo.lock", "Cargo.toml", "rust-toolchain.toml"];

/// The harness of real clusters, and the crates of the programs that it starts.
const HARNESS: &str = "integration";
const PROGRAMS: [&str; 2] = ["swarmd", "swarmctl"];

/// The parts of `integration/` that are not the harness. They count only where they are named.
const BESIDE_HARNESS: [&str; 16] = [
    "integration/README.md",
    "integration/bench",
    "integration/fixtures",
    "integration/planted_rules.py",
    "integration/rig/cloud-image.sh",
    "integration/rig/cluster.sh",
    "integration/rig/drbd",
    "integration/rig/drill",
    "integration/rig/machines.sh",
    "integration/rig/packages.sh",
    "integration/rig/reboots.sh",
    "integration/rig/s3-any-clock.sh",
    "integration/rig/small-init.sh",
    "integration/rig/swarmctl-driver-qemu",
    "integration/shell-sim",
    "integration/torture",
];

const CLUSTER_TESTS: &str = "integration/tests";

/// The hashes of a job's sources.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fingerprint {
    /// The test, and the code that it is meant to test.
    pub(super) covered: String,
    /// Everything else that it is built from.
    pub(super) inputs: String,
}

/// The workspace and its files at one moment.
pub(super) struct Sources {
    workspace: Workspace,
    /// The hash of each file that Git does not ignore, by its path.
    files: BTreeMap<String, String>,
    test_files: BTreeMap<String, TestFile>,
    /// The paths of the scripts, data and pages that tests may read, by their file names.
    data_files: BTreeMap<String, Vec<String>>,
    /// The results of [`Self::hash_without_tests`], which hundreds of jobs share.
    hashes: RefCell<BTreeMap<String, String>>,
}

impl Sources {
    /// `read` returns the text of a file.
    pub(super) fn new(
        workspace: Workspace,
        files: BTreeMap<String, String>,
        read: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let mut test_files = BTreeMap::new();
        let mut data_files = BTreeMap::<_, Vec<_>>::new();
        for path in files.keys() {
            let is_cluster_test = is_below(path, CLUSTER_TESTS);
            let is_rust = path.ends_with(".rs");
            if is_cluster_test || (is_rust && is_test_code(path)) {
                test_files.extend(read(path).map(|text| (path.clone(), TestFile::parse(&text))));
            }
            if (is_cluster_test && !is_rust) || is_below(path, "docs") {
                let name = path.rsplit('/').next().unwrap_or_default();
                data_files.entry(name.to_owned()).or_default().push(path.clone());
            }
        }
        Self { workspace, files, test_files, data_files, hashes: RefCell::default() }
    }

    pub(super) fn fingerprint(&self, area: &Area, job: &str) -> Fingerprint {
        let mut covered = self.hash_names(area.covers.split_whitespace());
        let mut crates: Vec<_> = area.runs.split_whitespace().collect();

        let test = TestId::of_job(job);
        let tested_packages = match test {
            Some(test) => vec![test.package],
            None if area.runs_unit_tests() => crates.clone(),
            None => Vec::new(),
        };
        for name in tested_packages {
            let package = self.workspace.0.get(name).into_iter();
            crates.push(name);
            crates.extend(package.flat_map(|it| &it.dev_dependencies).map(String::as_str));
            covered += &self.hash_test_code(name, test);
        }

        let mut inputs = self.workspace.closure(crates.clone());
        if inputs.contains(HARNESS) {
            inputs = self.workspace.closure([&crates[..], &PROGRAMS].concat());
        }
        let inputs = self.hash_names(inputs.into_iter().chain(COMMON)) + &area.builds.join("\n");
        Fingerprint { covered: hash(&covered), inputs: hash(&inputs) }
    }

    /// Hashes everything that decides which jobs an area has.
    pub(super) fn listing(&self, area: &Area) -> String {
        let mut text = format!("{:?}", area.steps);
        if !area.test_targets().is_empty() {
            let files = self.files.iter().filter(|(path, _)| areas::may_have_tests(area, path));
            text.extend(files.map(|(path, content)| format!("{content} {path}\n")));

            // This file assigns the tests to the areas.
            text.extend(self.files.get(areas::SOURCE).map(String::as_str));
        }
        hash(&text)
    }

    /// Describes the code of a package that one test can reach, or that all its tests can.
    fn hash_test_code(&self, package: &str, test: Option<TestId<'_>>) -> String {
        let paths = match test {
            Some(test) if package == HARNESS => self.reached_by(test),
            _ => self.below(self.path(package)).collect(),
        };
        let function = test.and_then(|test| test.path.rsplit("::").next());

        let mut text = String::new();
        for path in paths {
            let parts = self.test_files.get(path).filter(|_| path.ends_with(".rs"));
            let (content, own_test) = match (parts, function) {
                (Some(parts), Some(function)) => (Some(&parts.shared), parts.tests.get(function)),
                _ => (self.files.get(path), None),
            };
            text += &format!("{content:?} {own_test:?} {path}\n");
        }
        text
    }

    /// Returns the files of `integration/tests` and `docs` that a test of a cluster depends on.
    fn reached_by(&self, test: TestId<'_>) -> BTreeSet<&str> {
        let dir = format!("{CLUSTER_TESTS}/{}", test.target);
        let module_files = |module: &str| -> Vec<&str> {
            let stem = format!("{dir}/{module}");
            self.below(&format!("{stem}.rs")).chain(self.below(&stem)).collect()
        };
        let all_files = || self.below(&dir).chain(self.below(&format!("{dir}.rs")));

        // A test without a file of its own is in the root, which can use everything.
        let mut pending = module_files(test.path.split("::").next().unwrap_or_default());
        if pending.is_empty() {
            pending.extend(all_files());
        }
        pending.extend(module_files("main"));

        let mut reached = BTreeSet::new();
        while let Some(path) = pending.pop() {
            if reached.insert(path)
                && let Some(file) = self.test_files.get(path)
            {
                pending.extend(file.used_modules.iter().flat_map(|module| module_files(module)));
                if file.uses_any_module {
                    pending.extend(all_files());
                }

                let named =
                    file.mentioned_files.iter().filter_map(|name| self.data_files.get(name));
                pending.extend(named.flatten().map(String::as_str));
            }
        }
        reached
    }

    /// Describes these crates and paths.
    fn hash_names<'a>(&self, names: impl Iterator<Item = &'a str>) -> String {
        let mut hashes = self.hashes.borrow_mut();
        let mut text = String::new();
        for name in names {
            let entry = hashes.entry(name.to_owned());
            text += entry.or_insert_with(|| self.hash_without_tests(self.path(name)));
        }
        text
    }

    /// Hashes the files at or below a path, but for the parts that must be named to count.
    fn hash_without_tests(&self, root: &str) -> String {
        let is_excluded = |path: &str| {
            let is_in_part = |part: &&str| is_below(path, part) && !is_below(root, part);
            BESIDE_HARNESS.iter().any(is_in_part) || is_test_code(&path[root.len()..])
        };

        // The directory of a module stands for its main file too.
        let paths = self
            .below(root)
            .chain(self.below(&format!("{root}.rs")))
            .filter(|path| !is_excluded(path));
        hash(&String::from_iter(paths.map(|path| format!("{} {path}\n", self.files[path]))))
    }

    /// Resolves the name of a crate to its directory. Any other name is a path.
    fn path<'a>(&'a self, name: &'a str) -> &'a str {
        self.workspace.0.get(name).and_then(|package| package.dir.to_str()).unwrap_or(name)
    }

    /// Returns the file with this path, or the files in this directory.
    fn below<'a>(&'a self, root: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        // The character 0 follows the slash.
        let inside = self.files.range(format!("{root}/")..format!("{root}0"));
        self.files.get_key_value(root).into_iter().chain(inside).map(|(path, _)| path.as_str())
    }
}

fn is_below(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether only tests are built from a file.
fn is_test_code(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("/tests.rs")
}

#[cfg(test)]
pub(super) mod tests {
    use super::areas::{AREAS, named};
    use super::*;
    use crate::workspace::root;

    /// Returns the crates of this workspace, with only these files.
    pub(in crate::soak) fn sources_with(texts: &BTreeMap<String, String>) -> Sources {
        static WORKSPACE: std::sync::OnceLock<Workspace> = std::sync::OnceLock::new();
        let workspace = WORKSPACE.get_or_init(|| Workspace::load().unwrap()).clone();
        let files = texts.iter().map(|(path, text)| (path.clone(), hash(text))).collect();
        Sources::new(workspace, files, |path| texts.get(path).cloned())
    }

    #[derive(Debug, PartialEq, Eq)]
    enum Effect {
        Covered,
        Input,
        Unrelated,
    }
    use Effect::{Covered, Input, Unrelated};

    /// Returns what a change to a file means for a job.
    fn effect(file: &str, area: &str, job: &str) -> Effect {
        let texts = [
            ("integration/tests/rig/moves.rs", "use crate::backups::a; // docs/guides/users.md"),
            ("integration/tests/rig/backups.rs", "use crate::support::b; // image.sh"),
            ("integration/tests/rig/image.sh", "./root.sh"),
            ("integration/tests/rig/volumes.rs", "use crate::{a, b};"),
        ];
        let mut texts = BTreeMap::from(texts.map(|(path, text)| (path.into(), text.to_owned())));

        let [before, after] = ["\nbefore", "\nafter"].map(|line| {
            *texts.entry(file.to_owned()).or_default() += line;
            sources_with(&texts).fingerprint(named(area).unwrap(), job)
        });
        if before.covered != after.covered {
            Covered
        } else if before.inputs != after.inputs {
            Input
        } else {
            Unrelated
        }
    }

    #[test]
    fn areas_name_only_crates_and_paths_that_exist() {
        let sources = sources_with(&BTreeMap::new());
        let of_areas = AREAS.iter().flat_map(|area| [area.covers, area.runs]);
        let names = of_areas.flat_map(str::split_whitespace).chain(COMMON).chain(BESIDE_HARNESS);
        for name in names.chain([areas::SOURCE]) {
            assert!(root().join(sources.path(name)).exists(), "{name}");
        }
    }

    #[test]
    fn a_test_on_hosts_depends_on_the_programs_and_on_the_test_code_that_it_reaches() {
        for (file, expected) in [
            ("crates/shell/sandbox/src/lib.rs", Covered),
            ("crates/shell/dataplane/src/lib.rs", Input),
            ("crates/shell/sandbox/src/tests.rs", Unrelated),
            ("crates/shell/dataplane/tests/kernel.rs", Unrelated),
            ("Cargo.lock", Input),
            ("design/testing.md", Unrelated),
            ("docs/guides/users.md", Covered),
            ("integration/src/cluster.rs", Input),
            ("integration/rig/hosts.sh", Input),
            ("integration/rig/new.sh", Input),
            ("integration/rig/drbd/life.py", Unrelated),
            ("integration/tests/rig/main.rs", Covered),
            ("integration/tests/rig/moves.rs", Covered),
            ("integration/tests/rig/moves/load.py", Covered),
            ("integration/tests/rig/support.rs", Covered),
            ("integration/tests/rig/root.sh", Covered),
            ("integration/tests/rig/other.sh", Unrelated),
            ("integration/tests/rig/moves_more.rs", Unrelated),
            ("integration/tests/loopback/support.rs", Unrelated),
        ] {
            assert_eq!(effect(file, "rig-data", "integration/rig moves::a"), expected, "{file}");
        }
    }

    #[test]
    fn a_test_whose_modules_are_unknown_depends_on_its_whole_program() {
        for (file, area, job) in [
            ("integration/tests/rig/power.rs", "rig-data", "integration/rig volumes::a"),
            ("integration/tests/histories/oracle.rs", "histories", "integration/histories a"),
            ("integration/tests/new.rs", "crates", "integration/new a"),
        ] {
            assert_eq!(effect(file, area, job), Covered, "{file}");
        }
    }

    #[test]
    fn other_jobs_depend_on_their_own_crates_and_scripts() {
        let proxy_test = "ingress-proxy/ingress_proxy tests::a";
        for (file, area, job, expected) in [
            ("crates/shell/ingress-proxy/src/tests.rs", "crates", proxy_test, Covered),
            ("crates/shell/ingress-proxy/src/lib.rs", "crates", proxy_test, Covered),
            ("crates/core/types/src/lib.rs", "crates", proxy_test, Input),
            ("cmd/swarmctl/src/main.rs", "crates", proxy_test, Unrelated),
            ("cmd/swarmctl/src/main.rs", "crates", "integration/new a", Input),
            ("crates/shell/sandbox/src/lib.rs", "sim", "$ sim", Unrelated),
            ("crates/api/control/src/tests.rs", "sim", "$ sim", Unrelated),
            ("crates/api/control/src/tests.rs", "planted-rules", "$ plant", Covered),
            ("integration/fixtures/open.sh", "upgrades", "integration/loopback a", Covered),
            ("integration/rig/drbd/life.py", "replication", "$ life", Covered),
            ("integration/rig/machines.sh", "replication", "$ life", Covered),
            ("integration/tests/rig/postgres-image.sh", "drill", "$ drill", Covered),
            ("integration/tests/rig/moves.rs", "drill", "$ drill", Unrelated),
            ("crates/core/scheduler/src/lib.rs", "replication", "$ life", Input),
        ] {
            assert_eq!(effect(file, area, job), expected, "{file} in {area}");
        }
    }

    #[test]
    fn every_part_beside_the_harness_that_a_job_runs_is_covered() {
        let sources = sources_with(&BTreeMap::new());
        for area in AREAS {
            let names = area.covers.split_whitespace().chain(area.runs.split_whitespace());
            let paths: Vec<_> = names.map(|name| sources.path(name)).collect();

            let scripts =
                area.steps.iter().filter_map(|step| step.command_line()?.split(' ').next());
            for script in scripts {
                let part = BESIDE_HARNESS.iter().find(|part| is_below(script, part));
                assert!(part.is_none_or(|part| paths.contains(part)), "{}: {script}", area.name);
            }
        }
    }
}
