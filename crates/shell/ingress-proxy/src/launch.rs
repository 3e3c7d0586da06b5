//! Starts the process of a proxy.
//!
//! It runs a copy of the program, because a file cannot be overwritten while a process runs it.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nix::fcntl::OFlag;
use nix::sys::memfd::{MFdFlags, memfd_create};

/// The path of the running executable, which stays valid after its file is replaced.
pub(crate) const PROGRAM: &str = "/proc/self/exe";

/// Stops jemalloc from placing large allocations at a random offset. Each HTTP/2 connection has a
/// buffer of 16 KiB and commonly uses only its start, which then occupies a single page.
const ALLOCATOR_SETTINGS: &str = "cache_oblivious:false";

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Copies the executable to an unnamed file. Only the pages that the proxy uses stay in memory.
fn copy_on_disk(dir: &Path) -> io::Result<File> {
    let mut options = File::options();
    let options = options.write(true).mode(0o700);
    let mut copy = options.custom_flags(OFlag::O_TMPFILE.bits()).open(dir)?;
    io::copy(&mut File::open(PROGRAM)?, &mut copy)?;
    // Reopen the copy read-only, because a file that is open for writing cannot be executed.
    File::open(path_of(&copy))
}

/// Copies the executable to memory, in case the file system is full or mounted with `noexec`.
fn copy_in_memory() -> io::Result<File> {
    let mut copy = File::from(memfd_create("swarmd", MFdFlags::MFD_CLOEXEC)?);
    io::copy(&mut File::open(PROGRAM)?, &mut copy)?;
    Ok(copy)
}

/// Starts a proxy with its control socket, its PID file and the namespace of WireGuard.
pub(crate) fn launch(
    dir: &Path,
    control: UnixListener,
    pid_file: File,
    tunnel: Option<&Path>,
) -> io::Result<()> {
    tracing::debug!(program = "swarmd", action = "proxy", "running a program");

    let spawn = |program: &str| {
        Command::new(program)
            .arg0("swarmd")
            .arg("proxy")
            .current_dir(crate::console::working_directory(dir)?)
            .env_clear()
            .env("_RJEM_MALLOC_CONF", ALLOCATOR_SETTINGS)
            .envs(tunnel.map(|path| (crate::tunnel::NAMESPACE_VARIABLE, path)))
            .stdin(OwnedFd::from(control.try_clone()?))
            .stdout(pid_file.try_clone()?)
            .stderr(File::create(dir.join("log"))?)
            .spawn()
    };

    let run = |copy: File| spawn(&path_of(&copy));
    let mut child = copy_on_disk(dir)
        .and_then(run)
        .or_else(|_| copy_in_memory().and_then(run))
        .or_else(|_| spawn(PROGRAM))?;

    // Reap the proxy when it exits, so that it does not stay a zombie.
    std::thread::spawn(move || child.wait());
    Ok(())
}
