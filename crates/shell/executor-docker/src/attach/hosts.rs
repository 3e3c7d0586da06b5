//! Corrects the `/etc/hosts` of containers on Docker 28.0 to 29.0.
//!
//! These engines write an address from a remote network driver as `::ffff:10.0.1.5`. With musl, the
//! container's own host name then has no IPv4 address at all. The engine asks the driver about each
//! endpoint after it has written the file and before the container's process starts, so the process
//! never sees that line.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The size limit for editing a hosts file. A container can write to its file, and so can make it
/// arbitrarily large.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The hosts files of one engine's containers.
#[derive(Debug, Default)]
pub(crate) struct HostsFiles(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    engine_dir: Option<PathBuf>,
    /// The container and the address of each endpoint of a container that is not a task.
    attached: HashMap<String, (String, Ipv4Addr)>,
}

impl HostsFiles {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the engine's data directory.
    pub(crate) fn set_engine_dir(&self, dir: Option<&str>) {
        self.state().engine_dir = dir.map(PathBuf::from);
    }

    /// Records the container and the address of an endpoint.
    pub(super) fn attach(&self, endpoint: &str, container: String, address: Ipv4Addr) {
        let attached = (container, address);
        self.state().attached.insert(endpoint.to_owned(), attached);
    }

    /// Returns the container of a recorded endpoint.
    pub(super) fn container(&self, endpoint: &str) -> Option<String> {
        Some(self.state().attached.get(endpoint)?.0.clone())
    }

    /// Removes the line of a recorded endpoint, which the engine no longer recognizes as its own.
    pub(super) fn detach(&self, endpoint: &str) {
        let attached = self.state().attached.remove(endpoint);
        if let Some((container, address)) = attached {
            self.edit(&container, |file| without(file, address));
        }
    }

    /// Replaces the IPv4-mapped form of an address with the IPv4 form.
    pub(super) fn unmap(&self, container: &str, address: Ipv4Addr) {
        self.edit(container, |file| unmapped(file, address));
    }

    /// Edits the file in place, because it is bind-mounted.
    fn edit(&self, container: &str, change: impl FnOnce(&str) -> String) {
        // The ID becomes part of a path, so it must not contain separators or dots.
        let is_id = container.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_id {
            return;
        }
        let Some(dir) = self.state().engine_dir.clone() else {
            return;
        };

        let path = dir.join("containers").join(container).join("hosts");
        let edit = || {
            let mut file = String::new();
            let mut reader = File::open(&path)?.take(FILE_BYTES_MAX);
            reader.read_to_string(&mut file)?;
            let is_whole = reader.limit() > 0;

            let changed = change(&file);
            if is_whole && changed != file { std::fs::write(&path, changed) } else { Ok(()) }
        };

        if let Err(error) = edit()
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, container, "cannot correct the hosts file of a container");
        }
    }
}

fn unmapped(file: &str, address: Ipv4Addr) -> String {
    file.replace(&format!("\n::ffff:{address}\t"), &format!("\n{address}\t"))
}

fn without(file: &str, address: Ipv4Addr) -> String {
    let start = format!("{address}\t");
    let lines = file.split_inclusive('\n');
    lines.filter(|line| !line.starts_with(&start)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_of_the_endpoint_change() {
        let address = Ipv4Addr::new(10, 0, 1, 5);
        let others = "::1\tlocalhost\n::ffff:10.0.1.50\tc\n";
        let plain = unmapped(&format!("{others}::ffff:10.0.1.5\tc\n"), address);
        assert_eq!(plain, format!("{others}10.0.1.5\tc\n"));
        assert_eq!(without(&plain, address), others);
    }
}
