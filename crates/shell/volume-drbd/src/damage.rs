//! Notices errors in the file system of a replication group, and repairs them before a mount.
//!
//! ext4 turns read-only at its first error, and records that in its superblock, which both copies
//! have. The damage itself may be in this copy alone, and a repair is written to both. So the node
//! repairs only what concerns no file. Anything else is left to the operator, who can try the other
//! copy first. See "Damaged file systems" in `design/replicated-volumes.md`.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use volume_replica::Programs;

use crate::file_system::FileSystem;
use crate::files::Result;

/// The bit in the exit code of `e2fsck` which says that it has found errors, and left them. Lower
/// codes mean that none is left, and higher bits that the program has failed.
const ERRORS_LEFT: i32 = 4;

/// The ends of the questions of `e2fsck` that change no file. The first two are about files that
/// were deleted while they were open, which the kernel does not free after an error.
const HARMLESS_QUESTIONS: [&str; 3] = [
    "has zero dtime.  Fix? no",
    "part of a corrupted orphan linked list found.  Fix? no",
    "Optimize? no",
];

/// What the node knows about errors in the file system of one group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Damage {
    finding: Arc<Mutex<Finding>>,
    /// The errors that the file system had when the node found it mounted. The count goes back to
    /// the last check, and 0.7.0 has mounted file systems without one.
    inherited_errors: Arc<Mutex<Option<u64>>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Finding {
    #[default]
    Sound,
    /// There are errors, and no check has ended yet.
    Unchecked,
    /// A check has left errors. It is not repeated, so that the operator can use the device.
    Unrepaired,
}

impl Damage {
    fn finding(&self) -> MutexGuard<'_, Finding> {
        self.finding.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn inherited_errors(&self) -> MutexGuard<'_, Option<u64>> {
        self.inherited_errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the file system is known to have errors. This never waits for the device.
    pub(crate) fn observe(&self, device: &Path) -> bool {
        if let Some(name) = kernel_name(device)
            && let Some(count) = count_errors(&name)
        {
            let inherited = *self.inherited_errors().get_or_insert(count);
            if count > inherited || (count > 0 && refuses_writes(&name)) {
                self.note_errors();
            }
        }
        *self.finding() != Finding::Sound
    }

    fn note_errors(&self) {
        let mut finding = self.finding();
        if *finding == Finding::Sound {
            tracing::error!("the file system of a replication group has errors");
            *finding = Finding::Unchecked;
        }
    }

    /// Forgets all findings, because the file system is sound, or is now another node's concern.
    pub(crate) fn forget(&self) {
        *self.finding() = Finding::Sound;
        *self.inherited_errors() = Some(0);
    }

    /// Mounts a file system, unless it has errors that need an operator.
    pub(crate) async fn repair_and_mount(
        &self,
        file_system: &FileSystem,
        programs: &Programs,
    ) -> Result<()> {
        let superblock = programs.output_of("dumpe2fs", &[&"-h", &file_system.device]).await?;
        if records_errors(&superblock) {
            self.note_errors();
            self.repair(file_system, programs).await?;
        }

        self.mount(file_system, programs).await?;
        self.forget();
        Ok(())
    }

    /// Mounts a file system. The kernel also refuses damage that the superblock does not record.
    async fn mount(&self, file_system: &FileSystem, programs: &Programs) -> Result<()> {
        let Err(refusal) = file_system.mount(programs).await else {
            return Ok(());
        };

        let device = &file_system.device;
        if self.needs_operator() || e2fsck("-n", device, programs).await?.code & ERRORS_LEFT != 0 {
            return Err(self.leave_to_operator(device));
        }
        Err(refusal)
    }

    async fn repair(&self, file_system: &FileSystem, programs: &Programs) -> Result<()> {
        let device = &file_system.device;
        if self.needs_operator() {
            return Err(self.leave_to_operator(device));
        }

        // The kernel replays the journal. `e2fsck` would delete one that it cannot read.
        self.mount(file_system, programs).await?;
        file_system.unmount(programs).await?;

        let trial = e2fsck("-fn", device, programs).await?;
        if trial.code & ERRORS_LEFT != 0 && concerns_files(&trial.output) {
            return Err(self.leave_to_operator(device));
        }

        let is_examined = matches!(trial.code, 0 | ERRORS_LEFT);
        let code =
            if is_examined { e2fsck("-fy", device, programs).await?.code } else { trial.code };
        match code {
            0..ERRORS_LEFT => Ok(()),
            ERRORS_LEFT => Err(self.leave_to_operator(device)),
            _ => Err(format!("e2fsck has failed with code {code}; the node's log has its output")),
        }
    }

    fn needs_operator(&self) -> bool {
        *self.finding() == Finding::Unrepaired
    }

    /// Returns the error. It quotes no output, because that names files.
    fn leave_to_operator(&self, device: &Path) -> String {
        *self.finding() = Finding::Unrepaired;
        format!("the repair may lose files, so it waits for `e2fsck -f {}`", device.display())
    }
}

/// The result of one run of `e2fsck`.
struct Check {
    code: i32,
    output: String,
}

async fn e2fsck(options: &str, device: &Path, programs: &Programs) -> Result<Check> {
    let run = programs.output("e2fsck", &[&options, &device]).await?;
    let code = run.status.code().ok_or_else(|| format!("e2fsck has ended with {}", run.status))?;
    let output = String::from_utf8_lossy(&[run.stdout, run.stderr].concat()).into_owned();

    tracing::warn!(?device, options, code, "checked a file system: {output:.4000}");
    Ok(Check { code, output })
}

/// Whether `e2fsck -n` has asked a question whose answer could change a file. Its last pass only
/// computes the records of free space.
fn concerns_files(output: &str) -> bool {
    let Some((earlier_passes, _)) = output.rsplit_once("\nPass 5: ") else {
        return true;
    };

    let mut refusals = earlier_passes.lines().filter(|line| line.ends_with("? no"));
    refusals.any(|line| !HARMLESS_QUESTIONS.iter().any(|question| line.ends_with(question)))
}

/// Returns the name under which the kernel describes an ext4 on the device.
fn kernel_name(device: &Path) -> Option<OsString> {
    let number = device.metadata().ok()?.rdev();
    let (major, minor) = (rustix::fs::major(number), rustix::fs::minor(number));
    let entry = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    entry.file_name().map(OsStr::to_owned)
}

/// Returns the count of errors since the last check, while the file system is mounted.
fn count_errors(name: &OsStr) -> Option<u64> {
    let counter = Path::new("/sys/fs/ext4").join(name).join("errors_count");
    fs::read_to_string(counter).ok()?.trim().parse().ok()
}

/// Whether the mounted file system has turned read-only. Kernels differ in what they call that.
fn refuses_writes(name: &OsStr) -> bool {
    let options = fs::read_to_string(Path::new("/proc/fs/ext4").join(name).join("options"));
    options
        .unwrap_or_default()
        .lines()
        .any(|line| matches!(line, "ro" | "emergency_ro" | "shutdown"))
}

/// Whether the output of `dumpe2fs -h` shows an error since the last check.
fn records_errors(superblock: &str) -> bool {
    superblock.lines().any(|line| {
        line.starts_with("FS Error count:")
            || (line.starts_with("Filesystem state:") && line.ends_with("with errors"))
    })
}
