//! Finds the programs that Git sources need.

use std::path::PathBuf;

use cluster_state::State;
use types::git::server_of;

/// The directories that are visible in the jail.
pub(crate) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Programs that need their other files, and so must be installed in the system's directories.
const INSTALLED: [&str; 5] = ["git", "ssh", "ssh-keygen", "ssh-keyscan", "unshare"];

/// Programs of one file, which are mounted into the jail from wherever they are.
const MOUNTED: [&str; 3] = ["swarmctl", "sops", "age-keygen"];

/// Returns the programs that the sources of a cluster may run.
pub fn needed_programs(state: &State) -> Vec<String> {
    let sources = state.git_sources();
    let mut servers = sources.iter().flat_map(|source| server_of(&source.settings.url));
    let has_ssh = servers.any(|server| server.is_ssh);

    let is_needed = |name: &&str| !sources.is_empty() && (has_ssh || !name.starts_with("ssh"));
    INSTALLED.into_iter().chain(MOUNTED).filter(is_needed).map(str::to_owned).collect()
}

/// Returns the programs for Git sources that this machine lacks.
pub fn missing_programs() -> Vec<String> {
    let installed = INSTALLED.into_iter().filter(|name| !is_installed(name));
    let mounted = MOUNTED.into_iter().filter(|name| find(name).is_none());
    installed.chain(mounted).map(str::to_owned).collect()
}

pub(crate) fn is_installed(name: &str) -> bool {
    which::which_in(name, Some(SYSTEM_PATH), "/").is_ok()
}

/// Returns the path of a program of one file. One that came with the daemon is preferred.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let daemon = std::env::current_exe().unwrap_or_default();
    let own = daemon.parent().into_iter().flat_map(|dir| [dir.into(), dir.join("../lib/swarmd")]);
    let path = std::env::var_os("PATH").unwrap_or_default();

    own.chain(std::env::split_paths(&path))
        .chain(std::env::split_paths(SYSTEM_PATH))
        .filter(|dir| dir.is_absolute())
        .find_map(|dir| which::which(dir.join(name)).ok())
}

/// Returns the error for a missing program.
pub(crate) fn not_installed(name: &str) -> String {
    format!("{name} is not installed on the leader\nhint: install it on every manager")
}
