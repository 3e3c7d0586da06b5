//! A task's directory: the persistent state that the executor and the shim share.
//!
//! | File | Writer | Content |
//! |---|---|---|
//! | `launch.json` | executor | the command to run; marks the task as prepared |
//! | `begun.json` | shim | the shim's process; created exclusively, so no task runs twice |
//! | `child.json` | shim | the command's process |
//! | `exit.json` | shim | the exit status |
//! | `alive` | held open by the shim | a FIFO that reaches end-of-file when the shim exits |
//! | `logs/` | shim | the output, see [`crate::logfile`] |
//!
//! Each JSON file is written atomically. None holds secrets.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use types::TaskId;

use crate::spec::{Launch, TASK_ENV};

/// Identifies a process, even if its ID is reused later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessRef {
    /// Process id.
    pub(crate) pid: i32,
    /// Start time in ticks since the boot: field 22 of `/proc/PID/stat`.
    pub(crate) start_ticks: u64,
    /// The kernel's id of that boot.
    pub(crate) boot_id: String,
}

impl ProcessRef {
    /// The process that has this id now.
    ///
    /// # Errors
    /// If there is none.
    pub fn of(pid: i32) -> io::Result<Self> {
        let stat = Stat::read(pid)?;
        Ok(Self { pid, start_ticks: stat.start_ticks, boot_id: boot_id()? })
    }

    /// Whether the process is still running. A zombie is not.
    pub fn is_alive(&self) -> bool {
        let same = |stat: Stat| stat.start_ticks == self.start_ticks && !stat.is_dead;
        boot_id().is_ok_and(|boot| boot == self.boot_id) && Stat::read(self.pid).is_ok_and(same)
    }
}

fn boot_id() -> io::Result<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    Ok(text.trim().to_owned())
}

/// Fields of `/proc/PID/stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stat {
    pub(crate) is_dead: bool,
    pub(crate) parent: i32,
    pub(crate) session: i32,
    pub(crate) start_ticks: u64,
}

impl Stat {
    pub(crate) fn read(pid: i32) -> io::Result<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        Self::parse(&text).ok_or_else(|| io::Error::other("the process status cannot be read"))
    }

    /// Parses `/proc/PID/stat`. Fields are counted from the end of the command name, because the
    /// name may contain spaces and parentheses.
    fn parse(text: &str) -> Option<Self> {
        let after_name = &text[text.rfind(')')? + 1..];
        let fields: Vec<_> = after_name.split_ascii_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied();
        Some(Self {
            is_dead: matches!(field(3)?, "Z" | "X" | "x"),
            parent: field(4)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            start_ticks: field(22)?.parse().ok()?,
        })
    }
}

/// Returns the IDs of the live processes that match a predicate.
pub(crate) fn processes(is_wanted: impl Fn(&Stat) -> bool) -> Vec<i32> {
    let wanted = |pid: i32| {
        let stat = Stat::read(pid).ok()?;
        (!stat.is_dead && is_wanted(&stat)).then_some(pid)
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| wanted(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// The record of a started command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChildRecord {
    /// The command's process. Its ID is also that of the session and the process group.
    pub(crate) process: ProcessRef,
}

impl ChildRecord {
    /// Returns the remaining processes of the command's session. The kernel may reuse the ID of an
    /// empty session, so at least one process must have the task's ID in its environment. Not all
    /// do, because some programs overwrite their environment with a title.
    pub(crate) fn leftovers(&self, task: TaskId) -> Vec<i32> {
        let mark = format!("{TASK_ENV}={task}");
        let is_marked = |pid: &i32| {
            let env = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            env.split(|byte| *byte == 0).any(|e| e == mark.as_bytes())
        };
        let left = processes(|stat| stat.session == self.process.pid);
        if left.iter().any(is_marked) { left } else { Vec::new() }
    }
}

/// The record of an exited command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExitRecord {
    /// Exit code; 128 + number for a signal.
    pub(crate) code: i32,
    /// Why it could not be run; empty if it ran.
    pub(crate) detail: String,
    /// When, in nanoseconds since the epoch.
    pub(crate) at_ns: u64,
    /// Its process id; 0 if it never ran.
    pub(crate) pid: i32,
}

/// The lifecycle phase of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The task does not exist.
    Absent,
    /// Can be started.
    Prepared,
    /// The shim is running, but the command is not yet.
    Starting,
    /// The command runs.
    Running(ChildRecord),
    /// The command has exited, but the shim has not recorded that yet. It is killing leftover
    /// processes, or the disk is full.
    Ending(ChildRecord),
    /// The command has exited.
    Exited(ExitRecord),
    /// The shim died before it could record the exit.
    Lost(Option<ChildRecord>),
}

/// The directory of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskDir {
    path: PathBuf,
}

impl TaskDir {
    pub(crate) fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.path.join("logs")
    }

    pub(crate) fn alive(&self) -> PathBuf {
        self.path.join("alive")
    }

    pub(crate) fn launch(&self) -> io::Result<Option<Launch>> {
        self.read("launch.json")
    }

    pub(crate) fn write_launch(&self, launch: &Launch) -> io::Result<()> {
        self.write("launch.json", launch)
    }

    pub(crate) fn write_child(&self, child: &ChildRecord) -> io::Result<()> {
        self.write("child.json", child)
    }

    pub(crate) fn write_exit(&self, exit: &ExitRecord) -> io::Result<()> {
        self.write("exit.json", exit)
    }

    /// Claims the task for this shim.
    ///
    /// # Errors
    ///
    /// If another shim has ever claimed it.
    pub(crate) fn claim(&self, shim: &ProcessRef) -> io::Result<()> {
        let scratch = self.scratch("begun.json");
        write_synced(&scratch, shim)?;
        let taken = fs::hard_link(&scratch, self.path.join("begun.json"));
        fs::remove_file(&scratch)?;
        taken
    }

    pub(crate) fn phase(&self) -> io::Result<Phase> {
        let phase = self.read_phase()?;
        if !matches!(phase, Phase::Lost(_)) {
            return Ok(phase);
        }
        // The shim may have recorded the exit and terminated between two of the reads above.
        match self.read("exit.json")? {
            Some(exit) => Ok(Phase::Exited(exit)),
            None => Ok(phase),
        }
    }

    fn read_phase(&self) -> io::Result<Phase> {
        if let Some(exit) = self.read("exit.json")? {
            return Ok(Phase::Exited(exit));
        }
        let Some(shim) = self.read::<ProcessRef>("begun.json")? else {
            let is_prepared = self.path.join("launch.json").exists();
            return Ok(if is_prepared { Phase::Prepared } else { Phase::Absent });
        };
        match self.read::<ChildRecord>("child.json")? {
            Some(child) if child.process.is_alive() => Ok(Phase::Running(child)),
            child if !shim.is_alive() => Ok(Phase::Lost(child)),
            Some(child) => Ok(Phase::Ending(child)),
            None => Ok(Phase::Starting),
        }
    }

    /// Returns the temporary name of a file. It is predictable, so that tests can fill its disk.
    fn scratch(&self, name: &str) -> PathBuf {
        self.path.join(format!(".{name}.{}", std::process::id()))
    }

    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let scratch = self.scratch(name);
        write_synced(&scratch, value)?;
        fs::rename(scratch, self.path.join(name))?;
        fs::File::open(&self.path)?.sync_all()
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        match fs::read(self.path.join(name)) {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn write_synced(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut file = fs::File::create(path)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_name_with_brackets_and_spaces_does_not_shift_the_fields() {
        let mut fields = vec!["S", "7", "8", "9"];
        fields.extend(["0"; 15]);
        fields.push("12345");
        let text = format!("42 (a) b (c)) {} 0 0\n", fields.join(" "));
        let stat = Stat::parse(&text).unwrap();
        assert_eq!((stat.parent, stat.session, stat.start_ticks), (7, 9, 12345));
        assert!(!stat.is_dead);
        assert!(Stat::parse(&text.replace(") S ", ") Z ")).unwrap().is_dead);
    }

    #[test]
    fn detects_a_reused_process_id() {
        let me = ProcessRef::of(std::process::id().cast_signed()).unwrap();
        assert!(me.is_alive());
        let earlier = ProcessRef { start_ticks: me.start_ticks - 1, ..me.clone() };
        assert!(!earlier.is_alive());
        let other_boot = ProcessRef { boot_id: String::new(), ..me };
        assert!(!other_boot.is_alive());
    }

    #[test]
    fn ignores_a_reused_session_id() {
        let (ours, other) = (TaskId::from_u128(1).unwrap(), TaskId::from_u128(2).unwrap());
        let mut leader = std::process::Command::new("setsid")
            .args(["sleep", "1000"])
            .env(TASK_ENV, ours.to_string())
            .spawn()
            .unwrap();
        let pid = leader.id().cast_signed();
        let process = ProcessRef::of(pid).unwrap();
        let child = ChildRecord { process };
        // The child becomes a session leader and then calls `exec`, during which it has no
        // environment. So keep the first matching result.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        let mut left = child.leftovers(ours);
        while left != [pid] && std::time::Instant::now() < deadline {
            std::thread::yield_now();
            left = child.leftovers(ours);
        }
        let found = (left, child.leftovers(other));
        leader.kill().unwrap();
        leader.wait().unwrap();
        assert_eq!(found, (vec![pid], vec![]));
    }

    #[test]
    fn a_task_is_claimed_once() {
        let dir = tempfile::tempdir().unwrap();
        let task = TaskDir::new(dir.path());
        assert_eq!(task.phase().unwrap(), Phase::Absent);
        let shim = ProcessRef::of(std::process::id().cast_signed()).unwrap();
        task.claim(&shim).unwrap();
        assert_eq!(task.claim(&shim).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(task.phase().unwrap(), Phase::Starting);
    }

    #[test]
    fn a_dead_shim_without_an_exit_record_means_a_lost_task() {
        let dir = tempfile::tempdir().unwrap();
        let task = TaskDir::new(dir.path());
        let dead = ProcessRef { pid: 1, start_ticks: u64::MAX, boot_id: String::new() };
        task.claim(&dead).unwrap();
        assert_eq!(task.phase().unwrap(), Phase::Lost(None));
    }
}
