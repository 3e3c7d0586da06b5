//! Checks that replicated volumes will still work after the machine has booted its newest kernel.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use tokio::process::Command;
use tokio::time::timeout;

const MODINFO_PATHS: [&str; 3] = ["usr/sbin/modinfo", "sbin/modinfo", "usr/bin/modinfo"];

const MODINFO_TIMEOUT: Duration = Duration::from_secs(5);

/// An installed kernel.
#[derive(Debug, PartialEq, Eq)]
struct Kernel {
    release: String,
    /// When its list of modules was written. Each package with modules rewrites that list.
    indexed_at: Option<SystemTime>,
}

/// Examines the newest kernel, and remembers a good result until its modules change.
#[derive(Debug, Default)]
pub(crate) struct NextKernel {
    usable: Option<Kernel>,
}

impl NextKernel {
    /// Returns the release of the newest kernel unless it is known to have a DRBD that we support.
    /// Any kernel will do for a machine that has not loaded such a DRBD.
    pub(crate) async fn without_drbd(&mut self, root: &Path) -> Option<String> {
        let loaded = fs::read_to_string(root.join("proc/drbd")).ok()?;
        if !volume_drbd::is_supported_version(loaded.strip_prefix("version: ")?) {
            return None;
        }

        let newest = newest_kernel(root)?;
        if self.usable.as_ref() == Some(&newest) {
            return None;
        }

        let version = drbd_version(root, &newest.release).await;
        if !version.is_some_and(|version| volume_drbd::is_supported_version(&version)) {
            return Some(newest.release);
        }
        self.usable = Some(newest);
        None
    }
}

fn newest_kernel(root: &Path) -> Option<Kernel> {
    // A removed kernel leaves its directory of modules behind, but not its image.
    let release = fs::read_dir(root.join("boot"))
        .ok()?
        .flatten()
        .filter_map(|file| Some(file.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()))
        .max_by_key(|release| version_numbers(release))?;

    let index = root.join("lib/modules").join(&release).join("modules.dep");
    let indexed_at = fs::metadata(index).and_then(|index| index.modified()).ok();
    Some(Kernel { release, indexed_at })
}

/// Orders releases such as `6.8.0-101-generic`.
fn version_numbers(release: &str) -> Vec<u64> {
    release.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

/// Returns the version of the module that a kernel would load, which may come from DKMS.
async fn drbd_version(root: &Path, release: &str) -> Option<String> {
    let program = MODINFO_PATHS.iter().map(|path| root.join(path)).find(|path| path.exists())?;
    let mut modinfo = Command::new(program);
    modinfo.args(["-k", release, "-F", "version", "drbd"]).stdin(Stdio::null()).kill_on_drop(true);
    tracing::debug!(program = "modinfo", release, "running a program");

    let output = timeout(MODINFO_TIMEOUT, modinfo.output()).await.ok()?.ok()?;
    String::from_utf8(output.stdout).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mock `modinfo` prints the kernel's list of modules, which holds only DRBD's version.
    const PREPARE: &str = r#"
        mkdir -p proc boot sbin lib/modules/6.8.0-99 lib/modules/6.8.0-101
        touch boot/vmlinuz-6.8.0-99 boot/vmlinuz-6.8.0-101
        echo 8.4.11 >lib/modules/6.8.0-99/modules.dep
        printf '#!/bin/sh\ncat %s/lib/modules/$2/modules.dep\n' "$PWD" >sbin/modinfo
        chmod +x sbin/modinfo"#;

    #[tokio::test]
    async fn the_newest_kernel_needs_a_supported_module_only_while_one_is_loaded() {
        let root = tempfile::tempdir().unwrap();
        let mut next = NextKernel::default();
        let refused = Some("6.8.0-101");

        for (change, expected) in [
            (PREPARE, None),
            ("echo 'version: 8.4.11 (api:1/proto:86-101)' >proc/drbd", refused),
            ("echo 8.4.11 >$index; touch -d @1 $index", None),
            ("echo 9.2.12 >$index", refused),
            ("echo 'version: 9.2.12 (api:2/proto:118-122)' >proc/drbd", None),
        ] {
            let mut sh = Command::new("sh");
            sh.args(["-ec", change]).env("index", "lib/modules/6.8.0-101/modules.dep");
            assert!(sh.current_dir(root.path()).status().await.unwrap().success());
            assert_eq!(next.without_drbd(root.path()).await.as_deref(), expected, "{change}");
        }
    }
}
