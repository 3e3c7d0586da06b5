//! Reads the kernel's counters of CPU time and memory. `root` is `/` outside tests.

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use nix::unistd::{SysconfVar, sysconf};

/// `/proc` counts CPU time in hundredths of a second.
const TICK_NS: u64 = 10_000_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) cpu_ns: u64,
    pub(super) memory_bytes: u64,
}

/// The number after a key at the start of a line.
fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == key)?;
        words.next()?.parse().ok()
    })
}

pub(super) fn machine(root: &Path) -> Option<Counters> {
    let stat = read_to_string(root.join("proc/stat")).ok()?;
    let times: Vec<_> = stat.lines().next()?.split_whitespace().collect();
    // User, nice, system, irq and softirq.
    let busy = [1, 2, 3, 6, 7].map(|at| times.get(at)?.parse::<u64>().ok());
    let memory = read_to_string(root.join("proc/meminfo")).ok()?;
    let used = field(&memory, "MemTotal:")?.saturating_sub(field(&memory, "MemAvailable:")?);
    Some(Counters {
        cpu_ns: busy.into_iter().sum::<Option<u64>>()?.wrapping_mul(TICK_NS),
        memory_bytes: used << 10,
    })
}

/// Sums the counters of all processes by Unix session ID. A task that runs as a host process leads
/// its own session, so the sum includes its children.
pub(super) fn sessions(root: &Path) -> BTreeMap<i32, Counters> {
    let page = sysconf(SysconfVar::PAGE_SIZE).ok().flatten();
    let page = page.and_then(|size| u64::try_from(size).ok());
    let mut sums = BTreeMap::<_, Counters>::new();
    let entries = std::fs::read_dir(root.join("proc")).into_iter().flatten();
    for entry in entries.flatten() {
        if entry.file_name().to_string_lossy().parse::<u32>().is_err() {
            continue;
        }
        let stat = std::fs::read(entry.path().join("stat")).unwrap_or_default();
        if let Some((session, ticks, pages)) = process(&String::from_utf8_lossy(&stat)) {
            let sum = sums.entry(session).or_default();
            sum.cpu_ns += ticks * TICK_NS;
            sum.memory_bytes += pages * page.unwrap_or(4096);
        }
    }
    sums
}

/// Parses `/proc/PID/stat`. Returns the session ID, the CPU ticks including those of exited
/// children, and the resident pages.
fn process(stat: &str) -> Option<(i32, u64, u64)> {
    // The name in parentheses may contain anything.
    let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let ticks = (11..=14).map(number).sum::<Option<u64>>()?;
    Some((fields.get(3)?.parse().ok()?, ticks, number(21)?))
}

/// The control group of a container.
pub(super) enum Cgroup {
    V1 { cpu: PathBuf, memory: PathBuf },
    V2(PathBuf),
}

impl Cgroup {
    pub(super) fn of(root: &Path, pid: i32) -> Option<Self> {
        let text = read_to_string(root.join(format!("proc/{pid}/cgroup"))).ok()?;
        let dir = |controller: &str| {
            text.lines().find_map(|line| {
                let (names, path) = line.split_once(':')?.1.split_once(":/")?;
                // Skip the root group (an empty path), which counts the whole machine.
                let is_it = names.split(',').any(|name| name == controller) && !path.is_empty();
                is_it.then(|| root.join("sys/fs/cgroup").join(controller).join(path))
            })
        };
        match (dir("cpuacct"), dir("memory")) {
            (Some(cpu), Some(memory)) => Some(Self::V1 { cpu, memory }),
            _ => dir("").map(Self::V2),
        }
    }

    /// Reads the group's counters. As in `docker stats`, memory excludes the inactive page cache.
    pub(super) fn read(&self) -> Option<Counters> {
        let text = |dir: &Path, file: &str| read_to_string(dir.join(file)).ok();
        let number = |dir: &Path, file: &str| text(dir, file)?.trim().parse::<u64>().ok();
        let (cpu_ns, total, cache) = match self {
            Self::V1 { cpu, memory } => (
                number(cpu, "cpuacct.usage")?,
                number(memory, "memory.usage_in_bytes")?,
                field(&text(memory, "memory.stat")?, "total_inactive_file")?,
            ),
            Self::V2(dir) => (
                field(&text(dir, "cpu.stat")?, "usage_usec")?.wrapping_mul(1_000),
                number(dir, "memory.current")?,
                field(&text(dir, "memory.stat")?, "inactive_file")?,
            ),
        };
        Some(Counters { cpu_ns, memory_bytes: total.saturating_sub(cache) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_control_groups_are_read_and_the_root_group_is_not() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("proc/1/cgroup", "4:memory:/d/a\n2:cpu,cpuacct:/d/a\n0::/\n"),
            ("sys/fs/cgroup/cpuacct/d/a/cpuacct.usage", "7000\n"),
            ("sys/fs/cgroup/memory/d/a/memory.usage_in_bytes", "90\n"),
            ("sys/fs/cgroup/memory/d/a/memory.stat", "total_inactive_file 30\n"),
            ("proc/2/cgroup", "0::/b.scope\n"),
            ("sys/fs/cgroup/b.scope/cpu.stat", "usage_usec 7\n"),
            ("sys/fs/cgroup/b.scope/memory.current", "70\n"),
            ("sys/fs/cgroup/b.scope/memory.stat", "inactive_file 10\n"),
            ("proc/3/cgroup", "0::/\n"),
        ] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        for pid in [1, 2] {
            let read = Cgroup::of(root.path(), pid).unwrap().read().unwrap();
            assert_eq!((read.cpu_ns, read.memory_bytes), (7_000, 60));
        }
        assert!(Cgroup::of(root.path(), 3).is_none());
    }

    #[test]
    fn the_name_of_a_process_cannot_shift_its_fields() {
        let stat = "9 (a) S 1 (b) S 1 9 8 0 -1 4 0 0 0 0 1 2 3 4 20 0 1 0 55 1000 77 0";
        assert_eq!(process(stat), Some((8, 10, 77)));
        assert_eq!(process("9 (a) S 1"), None);
    }
}
