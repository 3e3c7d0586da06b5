//! The handlers that DRBD calls, and their permits. They work without the daemon.
//!
//! The kernel runs `drbdadm`, which finds a device's configuration through a link that it has
//! created together with the device. The options of the disk and the connection are not in it, but
//! are arguments of `drbdsetup`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::files::{self, Context, Result};
use crate::layout::CopyDirs;

const FENCE_PEER: &str = include_str!("fence-peer.sh");

/// The directory in which `drbdadm` links each device to its configuration.
const REGISTRY: &str = "/var/run/drbd";

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A file whose existence lets a handler proceed. See `design/replicated-volumes.md`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Permit {
    /// The primary may write without its peer.
    Write,
    /// One resync may overwrite this copy. The handler consumes the permit.
    Resync,
}

impl Permit {
    /// The name includes the boot's ID, so that a reboot ends a permit even if `/run` is on a disk.
    fn path(self, dirs: &CopyDirs) -> Result<PathBuf> {
        let boot = fs::read_to_string(BOOT_ID).cannot("read", Path::new(BOOT_ID))?;
        let kind = match self {
            Self::Write => "write",
            Self::Resync => "resync",
        };
        Ok(dirs.run.join(format!("{kind}-permit-{}", boot.trim())))
    }

    pub(crate) fn exists(self, dirs: &CopyDirs) -> Result<bool> {
        files::exists(&self.path(dirs)?)
    }

    pub(crate) fn grant(self, dirs: &CopyDirs) -> Result<()> {
        let path = self.path(dirs)?;
        File::create(&path).map(drop).cannot("create", &path)
    }

    pub(crate) fn revoke(self, dirs: &CopyDirs) -> Result<()> {
        files::remove(&self.path(dirs)?)
    }
}

fn config_path(dirs: &CopyDirs) -> PathBuf {
    dirs.run.join("drbd.conf")
}

/// Writes the handlers and the configuration, and returns the path of the latter.
pub(super) fn install(dirs: &CopyDirs, resource: &str, minor: u32) -> Result<PathBuf> {
    let script = dirs.run.join("fence-peer");
    files::replace(&script, FENCE_PEER)?;

    let write = Permit::Write.path(dirs)?;
    let resync = Permit::Resync.path(dirs)?;
    let [script, write, resync] = [&script, &write, &resync].map(|path| path.display());

    // `_this_host` is independent of the host name, which may change. The shell reads the script,
    // because `/run` may be mounted with `noexec`. Without `suspend-io`, a primary whose disk has
    // failed would complete its pending writes when it also loses the peer.
    let config = format!(
        r#"global {{ usage-count no; cmd-timeout-short 0; cmd-timeout-long 0; }}
resource {resource} {{
    _this_host {{ device minor {minor}; disk /dev/null; meta-disk internal; address 127.0.0.1:1; }}
    options {{ on-no-data-accessible suspend-io; }}
    handlers {{
        fence-peer "/bin/sh {script} {minor} {write} {status}";
        before-resync-target "rm {resync}";
    }}
}}
"#,
        status = super::STATUS_FILE,
    );
    let path = config_path(dirs);
    files::replace(&path, &config).map(|()| path)
}

/// Whether the device with this minor number belongs to the copy.
pub(super) fn is_registered(dirs: &CopyDirs, minor: u32) -> Result<bool> {
    let link = Path::new(REGISTRY).join(format!("drbd-minor-{minor}.conf"));
    let target = files::if_present(fs::read_link(&link)).cannot("read", &link)?;
    let tail = Path::new(&dirs.id.to_string()).join("drbd.conf");
    Ok(target.is_some_and(|target| target.ends_with(tail)))
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;
    use crate::testing;

    /// Starts a handler as `drbdadm` does, with `state` in place of the kernel's file.
    fn start(dirs: &CopyDirs, handler: &str, state: &Path) -> Child {
        files::create_private(&dirs.run).unwrap();
        let config = fs::read_to_string(install(dirs, "r", 1003).unwrap()).unwrap();
        let (_, rest) = config.split_once(&format!(" {handler} \"")).unwrap();
        let line = rest.split_once('"').unwrap().0;
        let line = line.replace(super::super::STATUS_FILE, state.to_str().unwrap());
        Command::new("sh").args(["-c", &line]).spawn().unwrap()
    }

    fn code(mut handler: Child) -> Option<i32> {
        handler.wait().unwrap().code()
    }

    #[test]
    fn only_a_frozen_primary_waits_for_the_write_permit() {
        let root = tempfile::tempdir().unwrap();
        let (dirs, state) = (testing::dirs(root.path()), root.path().join("state"));
        for line in [
            "1003: cs:StandAlone ro:Secondary/Unknown ds:UpToDate/DUnknown   r-----",
            "1003: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r----s",
            "11003: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----",
        ] {
            fs::write(&state, line).unwrap();
            assert_eq!(code(start(&dirs, "fence-peer", &state)), Some(1), "{line}");
        }
        // Each write to a pipe waits until the handler looks at the state.
        let pipe = root.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        for line in [
            "1003: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----\n",
            "1003: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----\n",
        ] {
            let handler = start(&dirs, "fence-peer", &pipe);
            let mut reader = File::options().write(true).open(&pipe).unwrap();
            Permit::Write.grant(&dirs).unwrap();
            std::io::Write::write_all(&mut reader, line.as_bytes()).unwrap();
            drop(reader);
            assert_eq!(code(handler), Some(4), "{line}");
            Permit::Write.revoke(&dirs).unwrap();
        }
    }

    #[test]
    fn a_resync_permit_serves_once() {
        let root = tempfile::tempdir().unwrap();
        let dirs = testing::dirs(root.path());
        let resync = || code(start(&dirs, "before-resync-target", root.path()));
        assert_eq!(resync(), Some(1));
        Permit::Resync.grant(&dirs).unwrap();
        assert_eq!([resync(), resync()], [Some(0), Some(1)]);
        assert_eq!(Permit::Resync.exists(&dirs), Ok(false));
    }
}
