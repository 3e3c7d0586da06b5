//! The git revision of a project.

use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the abbreviated commit of the repository around `dir`, with `-dirty` if tracked files
/// have changed. It is empty if there is no repository, or git is not installed.
pub fn of(dir: &Path) -> String {
    let mut git = Command::new("git");
    // Excluding all tags makes git print the commit even if it has a tag.
    git.args(["describe", "--always", "--dirty", "--exclude=*"]);
    git.current_dir(dir).stdin(Stdio::null());
    let output = git.output().ok().filter(|output| output.status.success());
    let printed = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&printed).trim().to_owned()
}
