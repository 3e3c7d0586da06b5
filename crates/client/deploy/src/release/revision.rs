//! The checkout of a project, and its git revision.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use image_archive::Hasher;
use types::git::CommitSummary;
use wire::swarm::v1::{self as pb, DeploySource};

/// Identifies a directory of this machine, without disclosing either name.
pub fn checkout_of(dir: &Path) -> String {
    let mut hasher = Hasher::default();
    hasher.update(nix::unistd::gethostname().unwrap_or_default().as_bytes());
    hasher.update(dir.canonicalize().as_deref().unwrap_or(dir).as_os_str().as_bytes());
    format!("{:.16}", hasher.finish().hex())
}

/// Describes the files from which a deploy runs.
pub(crate) fn source_of(dir: &Path) -> DeploySource {
    DeploySource { checkout: checkout_of(dir), revision: of(dir) }
}

/// Identifies the files for which the user takes the image of another project.
pub fn checkout_of_choice(dir: &Path) -> String {
    control::image::meaning::checkout_of_choice(&source_of(dir))
}

/// Returns the abbreviated commit of the repository around `dir`, with `-dirty` if tracked files
/// have changed. It is empty if there is no repository, or git is not installed.
pub fn of(dir: &Path) -> String {
    // Excluding all tags makes git print the commit even if it has a tag.
    ask_git(dir, &["describe", "--always", "--dirty", "--exclude=*"]).trim().to_owned()
}

/// Returns the subject and the author of that commit.
pub(crate) fn commit_of(dir: &Path) -> Option<pb::CommitSummary> {
    pb::CommitSummary::of(&CommitSummary::from_log(&ask_git(dir, &CommitSummary::LOG_ARGUMENTS)))
}

/// Returns the files below `dir` that Git tracks, relative to it.
pub fn tracked_files(dir: &Path) -> BTreeSet<PathBuf> {
    let listed = ask_git(dir, &["ls-files", "-z", "--recurse-submodules"]);
    listed.split_terminator('\0').map(PathBuf::from).collect()
}

/// Returns what `git` prints, or nothing if it fails.
fn ask_git(dir: &Path, arguments: &[&str]) -> String {
    let mut git = Command::new("git");
    git.args(arguments).current_dir(dir).stdin(Stdio::null());
    let output = git.output().ok().filter(|output| output.status.success());
    let printed = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&printed).into_owned()
}
