//! Inspects processes through `/proc`, and sends them signals.

use std::fs;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// `USER_HZ`, the fixed unit of CPU times in `/proc`.
const TICKS_PER_SEC: f64 = 100.0;

/// A live process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Process {
    /// The process ID.
    pub(crate) pid: i32,
    /// The parent's process ID.
    pub(crate) parent: i32,
    /// The executable name, which the kernel truncates to 15 bytes.
    pub(crate) name: String,
}

impl Process {
    /// Returns the command line, with spaces between arguments.
    pub(crate) fn command_line(&self) -> String {
        let bytes = fs::read(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).replace('\0', " ")
    }

    /// Parses `/proc/PID/stat`. The name may contain spaces and parentheses.
    fn parse(pid: i32, stat: &str) -> Option<Self> {
        let (open, close) = (stat.find('(')?, stat.rfind(')')?);
        let mut fields = stat[close + 1..].split_ascii_whitespace();
        let is_dead = matches!(fields.next()?, "Z" | "X" | "x");
        let parent = fields.next()?.parse().ok()?;
        let name = stat[open + 1..close].to_owned();
        (!is_dead).then_some(Self { pid, parent, name })
    }
}

/// Returns all processes except zombies.
pub(crate) fn all() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let process = |pid| Process::parse(pid, &fs::read_to_string(format!("/proc/{pid}/stat")).ok()?);
    pids.filter_map(process).collect()
}

/// Returns an environment variable of a process.
pub(crate) fn variable(pid: i32, name: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let value = |pair: &str| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned());
    text.split('\0').find_map(value)
}

/// Sends a signal. Does nothing if the process has exited.
pub fn signal(pid: i32, signal: Signal) {
    // The only other failure is a missing permission, and the processes are our own children.
    let _ = kill(Pid::from_raw(pid), signal);
}

/// Returns the resident memory of a process, in bytes.
///
/// # Errors
/// If the process is gone.
pub fn resident_bytes(pid: i32) -> anyhow::Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// Returns the peak resident memory of a process, in bytes.
///
/// # Errors
/// If the process is gone.
pub fn peak_resident_bytes(pid: i32) -> anyhow::Result<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: i32, key: &str) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(key));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kib.with_context(|| format!("find {key} in {path}"))? * 1024)
}

/// Returns the CPU time that a process has used, in seconds.
///
/// # Errors
/// If the process is gone.
pub fn cpu_secs(pid: i32) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/stat");
    let stat = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let after_name = stat.rfind(')').map_or("", |at| &stat[at + 1..]);
    // `utime` and `stime` are fields 14 and 15. The first field after the name is field 3.
    let fields = after_name.split_ascii_whitespace().skip(11).take(2);
    let ticks: u64 = fields.map(|f| f.parse::<u64>().unwrap_or(0)).sum();
    Ok(ticks as f64 / TICKS_PER_SEC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_brackets_does_not_confuse_the_fields() {
        let found = Process::parse(7, "7 (a) b (c) S 3 7 7 0 -1").unwrap();
        assert_eq!((found.parent, found.name.as_str()), (3, "a) b (c"));
        assert_eq!(Process::parse(7, "7 (x) Z 3 7"), None);
    }

    #[test]
    fn lists_this_process_and_reads_its_memory() {
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(all().iter().any(|p| p.pid == own));
        assert!(resident_bytes(own).unwrap() > 0);
    }
}
