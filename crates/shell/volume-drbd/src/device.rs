//! All commands of DRBD 8.4.

mod handlers;
pub(crate) mod status;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::replication::{DiskState, LinkState};
use types::{NodeId, SecretBytes};
use volume_replica::{Arg, Programs};

pub(crate) use self::handlers::Permit;
pub(crate) use self::status::Status;
use crate::files::{self, Context, Result};
use crate::layout::CopyDirs;

/// A replication group's index is added to this. Devices that are configured by hand usually count
/// from 0.
const FIRST_MINOR: u32 = 1000;

const STATUS_FILE: &str = "/proc/drbd";
const HELPER_PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";

/// The kernel's limit for the length of the shared secret.
const SECRET_CHARS_MAX: usize = 63;

/// How long the `fence-peer` handler gets to notice the write permit.
const THAW_TIMEOUT: Duration = Duration::from_secs(5);
const THAW_POLL_PERIOD: Duration = Duration::from_millis(50);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const ANSWER_POLL_PERIOD: Duration = Duration::from_millis(5);

/// A resync uses up to 500 MiB/s, and yields to the volume's users down to 4 MiB/s. Below that
/// rate, a write can wait for a whole extent of 16 MiB.
const DISK_OPTIONS: [&str; 6] = [
    "--on-io-error=detach",
    "--fencing=resource-and-stonith",
    "--resync-rate=10M",
    "--c-fill-target=1M",
    "--c-max-rate=500M",
    "--c-min-rate=4M",
];

/// A silent peer is lost after five seconds: one until the ping, and four for its answer. A peer
/// that answers pings but not writes is lost after six timeouts of five seconds. The times are in
/// tenths of a second, except for the two intervals.
///
/// A comparison cannot use CRC32C. A block of ext4's metadata ends with that checksum, which gives
/// all versions of the block the same one.
///
/// A resync compares checksums first. Most blocks of a new copy are zeros, and most of those that
/// are marked after a reboot have not changed.
const NET_OPTIONS: [&str; 11] = [
    "--protocol=C",
    "--ping-int=1",
    "--ping-timeout=40",
    "--timeout=50",
    "--ko-count=6",
    "--connect-int=2",
    "--socket-check-timeout=5",
    "--max-buffers=8000",
    "--verify-alg=sha256",
    "--csums-alg=sha256",
    "--cram-hmac-alg=sha256",
];

/// How far DRBD may rely on the metadata of a copy that it attaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The copy is new.
    Full,
    /// The disk may be an older one, so the next resync compares all blocks.
    NoBitmap,
    /// The same, and the copy is the source of a resync if its peer has the same generation.
    /// Without a crashed primary, DRBD would take two such copies for equal.
    CrashedPrimary,
}

impl Trust {
    /// The argument of `drbdmeta set-gi`: four generations and seven flags, of which the empty ones
    /// keep their values. The fifth flag asks for a full resync, and the last is the crashed
    /// primary.
    fn flags(self) -> Option<&'static str> {
        match self {
            Self::Full => None,
            Self::NoBitmap => Some("::::::::1"),
            Self::CrashedPrimary => Some("::::::::1::1"),
        }
    }
}

/// The DRBD device of a copy.
#[derive(Debug, Clone)]
pub(crate) struct Drbd {
    dirs: CopyDirs,
    index: u32,
}

fn read_status_file() -> Result<Option<String>> {
    files::if_present(fs::read_to_string(STATUS_FILE)).cannot("read", Path::new(STATUS_FILE))
}

/// Checks the driver, and returns whether it is loaded.
pub(crate) fn check_loaded_driver() -> Result<bool> {
    let Some(text) = read_status_file()? else {
        return Ok(false);
    };
    check_version(status::version(&text).unwrap_or_default())?;

    // The kernel takes a handler that it cannot start for one that agrees.
    let parameter =
        fs::read_to_string(HELPER_PARAMETER).cannot("read", Path::new(HELPER_PARAMETER))?;
    let helper = Path::new(parameter.trim());
    if !helper.ends_with("drbdadm") || !helper.is_file() {
        return Err(format!(
            "DRBD runs its handlers with {}, which is not an installed drbdadm\nhint: install \
             drbd-utils, and write the path of drbdadm to {HELPER_PARAMETER}",
            helper.display()
        ));
    }
    Ok(true)
}

/// Checks the kernel's module without loading it.
pub(crate) async fn check_module(programs: &Programs) -> Result<()> {
    static IS_FOUND: AtomicBool = AtomicBool::new(false);
    if IS_FOUND.load(Ordering::Relaxed) {
        return Ok(());
    }

    let version = programs.run("modinfo", &[&"-F", &"version", &"drbd"]).await.map_err(|_| {
        "the kernel has no drbd module\nhint: use a kernel of Debian or Ubuntu; on Ubuntu, \
         install linux-modules-extra-$(uname -r), and a metapackage such as \
         linux-image-extra-virtual for later kernels"
    })?;
    check_version(version.trim())?;

    IS_FOUND.store(true, Ordering::Relaxed);
    Ok(())
}

/// Returns whether replicated volumes work with this version of the kernel's module.
pub fn is_supported_version(version: &str) -> bool {
    version.starts_with("8.4.")
}

fn check_version(version: &str) -> Result<()> {
    if is_supported_version(version) {
        Ok(())
    } else {
        Err(format!(
            "the drbd module has version {version:?}, and only 8.4 is supported\nhint: remove \
             drbd-dkms or kmod-drbd, to use the kernel's own module"
        ))
    }
}

/// Writes the metadata of a new copy to a device, in place of any that it has.
pub(crate) async fn create_metadata(programs: &Programs, device: &Path) -> Result<()> {
    let args: [Arg<'_>; 6] = [&"--force", &"-", &"v08", &device, &"flex-external", &"create-md"];
    programs.run("drbdmeta", &args).await.map(drop)
}

impl Drbd {
    pub(crate) fn new(dirs: &CopyDirs, index: u32) -> Self {
        let dirs = dirs.clone();
        Self { dirs, index }
    }

    fn minor(&self) -> u32 {
        FIRST_MINOR.saturating_add(self.index)
    }

    fn resource(&self) -> String {
        format!("swarmd-{}", self.dirs.id)
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/dev/drbd{}", self.minor()).into()
    }

    /// The state of the device with the copy's minor number, whoever owns it.
    fn any_status(&self) -> Result<Option<Status>> {
        status::parse(&read_status_file()?.unwrap_or_default(), self.minor())
    }

    /// Returns `None` if the device does not exist, or is somebody else's.
    pub(crate) fn status(&self) -> Result<Option<Status>> {
        if handlers::is_registered(&self.dirs, self.minor())? {
            self.any_status()
        } else {
            Ok(None)
        }
    }

    pub(crate) fn size(&self) -> Result<u64> {
        let path = PathBuf::from(format!("/sys/block/drbd{}/size", self.minor()));
        let text = fs::read_to_string(&path).cannot("read", &path)?;
        let sectors: u64 = text.trim().parse().cannot("read", &path)?;
        Ok(sectors.saturating_mul(512))
    }

    /// The local node and its peer at the last attempt to connect.
    pub(crate) fn ends(&self) -> Result<Option<[NodeId; 2]>> {
        let path = self.dirs.run.join("ends");
        let text = files::if_present(fs::read_to_string(&path)).cannot("read", &path)?;
        let text = text.unwrap_or_default();
        let mut nodes = text.split_whitespace().filter_map(|id| id.parse().ok());
        Ok(nodes.next().zip(nodes.next()).map(Into::into))
    }

    fn address(&self, node: NodeId) -> String {
        format!("ipv6:{}", dataplane::replication_address(node, self.index))
    }

    /// Creates the device unless it exists.
    pub(crate) async fn create(&self, programs: &Programs) -> Result<()> {
        if !check_loaded_driver()? {
            programs.run("modprobe", &[&"drbd"]).await?;
            check_loaded_driver()?;
        }

        let resource = self.resource();
        let config = handlers::install(&self.dirs, &resource, self.minor())?;
        if self.status()?.is_some() {
            return Ok(());
        }

        let is_taken = self.any_status()?.is_some();
        // Both commands accept what exists, unless the minor belongs to another resource.
        for command in ["new-resource", "new-minor"] {
            let created = programs.run("drbdadm", &[&"-c", &config, &command, &resource]).await;
            if created.is_err() && is_taken {
                let _only_if_it_is_empty = setup(programs, &["del-resource", &resource]).await;
                return Err(format!(
                    "another DRBD resource uses {}\nhint: give that resource a minor number below \
                     {FIRST_MINOR}",
                    self.path().display()
                ));
            }
            created?;
        }

        if self.status()?.is_none() {
            return Err("drbdadm has not registered the handlers of the device".to_owned());
        }
        Ok(())
    }

    pub(crate) async fn attach(
        &self,
        programs: &Programs,
        [data, meta]: [&str; 2],
        trust: Trust,
    ) -> Result<()> {
        // DRBD never completes a flush that the disk completes during a freeze. So the kernel must
        // drop flushes before they reach it, which is safe because the data file is synchronous.
        // Newer kernels reset this when DRBD attaches, so the file system sends no flushes either.
        let cache = PathBuf::from(format!("/sys/block/drbd{}/queue/write_cache", self.minor()));
        fs::write(&cache, "write through").cannot("write", &cache)?;
        if (self.status()?).is_some_and(|status| status.device.disk != DiskState::Diskless) {
            return Ok(());
        }

        // After a power cut, DRBD attaches a copy only once its activity log has been applied.
        let minor = self.minor().to_string();
        let kind = "flex-external";
        programs.run("drbdmeta", &[&minor, &"v08", &meta, &kind, &"apply-al"]).await?;
        if let Some(flags) = trust.flags() {
            let args: [Arg<'_>; 7] = [&"--force", &minor, &"v08", &meta, &kind, &"set-gi", &flags];
            programs.run("drbdmeta", &args).await?;
        }

        let args = ["attach", &minor, data, meta, "flexible"];
        setup(programs, &[&args[..], &DISK_OPTIONS].concat()).await
    }

    /// Connects to the peer. The secret is on the command line, because `drbdsetup` accepts it in
    /// no other way, even through `drbdadm`.
    pub(crate) async fn connect(
        &self,
        programs: &Programs,
        [own, peer]: [NodeId; 2],
        secret: &SecretBytes,
        discards_changes: bool,
    ) -> Result<()> {
        check_loaded_driver()?;
        if secret.is_empty() {
            return Err("the order has no shared secret".to_owned());
        }
        files::replace(&self.dirs.run.join("ends"), &format!("{own} {peer}\n"))?;
        let secret = String::from_utf8_lossy(secret.expose());
        let secret = format!("--shared-secret={secret:.SECRET_CHARS_MAX$}");
        let (resource, own, peer) = (self.resource(), self.address(own), self.address(peer));
        let mut args = vec!["connect", &resource, &own, &peer, &secret];
        args.extend(NET_OPTIONS);
        args.extend(discards_changes.then_some("--discard-my-data"));
        setup(programs, &args).await
    }

    pub(crate) async fn disconnect(&self, programs: &Programs) -> Result<()> {
        let ends = self.ends()?.ok_or("the device's peer is unknown")?;
        let [own, peer] = ends.map(|node| self.address(node));
        setup(programs, &["disconnect", &own, &peer, "--force"]).await
    }

    /// Creates the write permit, and waits until it has had its effect: the next order removes it.
    pub(crate) async fn permit_writes(&self, programs: &Programs) -> Result<()> {
        Permit::Write.grant(&self.dirs)?;
        let deadline = Instant::now() + THAW_TIMEOUT;
        // A primary without its disk is frozen for another reason, and must stay so.
        let waits = |Status { device, .. }| device.is_frozen && device.disk == DiskState::UpToDate;
        while self.status()?.is_some_and(waits) {
            if Instant::now() >= deadline {
                // The handler has died, and DRBD does not start it again.
                return self.command(programs, "resume-io", &[]).await;
            }
            sleep(THAW_POLL_PERIOD).await;
        }
        Ok(())
    }

    /// Declares two new copies to be in sync without a resync, since both read as zeros.
    pub(crate) async fn initialize(&self, programs: &Programs) -> Result<()> {
        (self.command(programs, "new-current-uuid", &["--clear-bitmap"])).await
    }

    pub(crate) async fn promote(&self, programs: &Programs, is_forced: bool) -> Result<()> {
        let options: &[&str] = if is_forced { &["--force"] } else { &[] };
        self.command(programs, "primary", options).await
    }

    pub(crate) async fn demote(&self, programs: &Programs) -> Result<()> {
        self.command(programs, "secondary", &[]).await
    }

    /// Releases frozen I/O by detaching the disk. Without a disk and a peer, all further I/O fails.
    pub(crate) async fn unfreeze(&self, programs: &Programs) -> Result<()> {
        if (self.status()?).is_some_and(|status| status.device.disk != DiskState::Diskless) {
            self.command(programs, "detach", &["--force"]).await?;
        }
        self.command(programs, "resume-io", &[]).await
    }

    /// Grows the device. The new space needs no resync, because it reads as zeros on both nodes.
    pub(crate) async fn resize(&self, programs: &Programs) -> Result<()> {
        self.await_answer().await?;
        self.command(programs, "resize", &["--assume-clean"]).await
    }

    pub(crate) async fn verify(&self, programs: &Programs) -> Result<()> {
        let is_running = |status: Status| status.device.link == LinkState::Verifying;
        if self.status()?.is_some_and(is_running) {
            return Ok(());
        }
        self.await_answer().await?;
        self.command(programs, "verify", &["--start=0"]).await
    }

    /// Waits until the peer has answered a request, or has none to answer.
    ///
    /// `resize` and `verify` wait for all pending writes, uninterruptibly and with a lock that all
    /// commands need. If the peer has just died, those writes freeze, and only a reboot helps.
    async fn await_answer(&self) -> Result<()> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let mut before = 0;
        while let Some(status) = self.status()?.filter(|status| status.device.is_in_sync()) {
            if status.pending == 0 || status.pending < before {
                return Ok(());
            }
            if Instant::now() >= deadline {
                break;
            }

            before = status.pending;
            sleep(ANSWER_POLL_PERIOD).await;
        }
        Err("the other node does not answer".to_owned())
    }

    pub(crate) async fn down(&self, programs: &Programs) -> Result<()> {
        setup(programs, &["down", &self.resource()]).await
    }

    async fn command(&self, programs: &Programs, name: &str, options: &[&str]) -> Result<()> {
        let minor = self.minor().to_string();
        setup(programs, &[&[name, &minor], options].concat()).await
    }
}

async fn setup(programs: &Programs, args: &[&str]) -> Result<()> {
    let all: Vec<Arg<'_>> = args.iter().map(|arg| arg as _).collect();
    let done = programs.run("drbdsetup", &all).await;
    let name = args.first().copied().unwrap_or_default();
    done.map(drop).map_err(|why| format!("{name}: {why}"))
}
