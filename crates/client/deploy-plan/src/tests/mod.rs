//! Deploys compose files to a cluster in memory, which has the leader's real rules and stages.
//!
//! Each file in `cases/` has scripts with their recorded output. [`script`] lists the commands.
//! `UPDATE_EXPECT=1` records the output again, and `CASES=NAME` selects files.

mod commands;
mod facts;
mod histories;
mod script;
mod world;

use std::path::Path;
use std::{env, fs, thread};

use compose::{Host, Options, Project, Stack};

/// Reads a project that consists of one file.
pub(crate) fn stack_of(file: &str) -> Stack {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("compose.yaml"), file).unwrap();

    let host = Host::new(dir.path(), []);
    let project = Project::load(&host, &Options::default()).unwrap();
    Stack::of(&project, &host).unwrap()
}

/// Runs the scripts of a file. Returns where their output first differs from the recorded one.
fn check(path: &Path) -> Option<String> {
    let recorded = fs::read_to_string(path).unwrap();
    let actual = script::run(&recorded);
    if actual == recorded {
        return None;
    }
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(path, actual).unwrap();
        return None;
    }

    let same = recorded.lines().zip(actual.lines()).take_while(|(old, new)| old == new).count();
    let line = |text: &str| text.lines().nth(same).unwrap_or_default().to_owned();
    Some(format!("{}:{}\n- {}\n+ {}\n", path.display(), same + 1, line(&recorded), line(&actual)))
}

#[test]
fn the_cases_have_their_recorded_output() {
    let wanted = env::var("CASES").unwrap_or_default();
    let mut paths: Vec<_> =
        fs::read_dir("cases").unwrap().map(|file| file.unwrap().path()).collect();
    paths.retain(|path| path.is_file() && path.to_string_lossy().contains(&wanted));
    assert!(!paths.is_empty());

    let differences: String = thread::scope(|scope| {
        let runs: Vec<_> = paths.iter().map(|path| scope.spawn(move || check(path))).collect();
        runs.into_iter().filter_map(|run| run.join().unwrap()).collect()
    });
    assert!(differences.is_empty(), "{differences}(UPDATE_EXPECT=1 records the output again)");
}
