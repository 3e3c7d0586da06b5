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
        if words.next()? != key {
            return None;
        }
        words.next()?.parse().ok()
    })
}

/// Returns the busy CPU time and the used memory of the whole machine.
pub(super) fn machine(root: &Path) -> Option<Counters> {
    let stat = read_to_string(root.join("proc/stat")).ok()?;
    let times: Vec<_> = stat.lines().next()?.split_whitespace().collect();
    // User, nice, system, irq and softirq.
    let busy = [1, 2, 3, 6, 7].map(|index| times.get(index)?.parse::<u64>().ok());

    let memory = read_to_string(root.join("proc/meminfo")).ok()?;
    let used_kib = field(&memory, "MemTotal:")?.saturating_sub(field(&memory, "MemAvailable:")?);

    Some(Counters {
        cpu_ns: busy.into_iter().sum::<Option<u64>>()?.wrapping_mul(TICK_NS),
        memory_bytes: used_kib << 10,
    })
}

/// Sums the counters of all processes by Unix session ID. A task that runs as a host process leads
/// its own session, so the sum includes its children.
pub(super) fn sessions(root: &Path) -> BTreeMap<i32, Counters> {
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE)
        .ok()
        .flatten()
        .and_then(|size| u64::try_from(size).ok())
        .unwrap_or(4096);

    let mut sums = BTreeMap::<_, Counters>::new();
    let entries = std::fs::read_dir(root.join("proc")).into_iter().flatten();
    for entry in entries.flatten() {
        if entry.file_name().to_string_lossy().parse::<u32>().is_err() {
            continue;
        }
        let stat = std::fs::read(entry.path().join("stat")).unwrap_or_default();
        if let Some(process) = parse_process_stat(&String::from_utf8_lossy(&stat)) {
            let sum = sums.entry(process.session).or_default();
            sum.cpu_ns += process.cpu_ticks * TICK_NS;
            sum.memory_bytes += process.resident_pages * page_bytes;
        }
    }
    sums
}

#[derive(Debug, PartialEq, Eq)]
struct ProcessStat {
    session: i32,
    /// Includes the time of children that have exited.
    cpu_ticks: u64,
    resident_pages: u64,
}

/// Parses `/proc/PID/stat`.
fn parse_process_stat(stat: &str) -> Option<ProcessStat> {
    // The name in parentheses may contain anything.
    let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |index: usize| fields.get(index)?.parse::<u64>().ok();

    // Index 0 is field 3 of proc(5). These are `session`, `utime` to `cstime`, and `rss`.
    Some(ProcessStat {
        session: fields.get(3)?.parse().ok()?,
        cpu_ticks: (11..=14).map(number).sum::<Option<u64>>()?,
        resident_pages: number(21)?,
    })
}

/// The control group of a container.
pub(super) enum Cgroup {
    V1 { cpu: PathBuf, memory: Option<PathBuf> },
    V2(PathBuf),
}

impl Cgroup {
    pub(super) fn of(root: &Path, pid: i32) -> Option<Self> {
        let text = read_to_string(root.join(format!("proc/{pid}/cgroup"))).ok()?;
        // Each line is `ID:CONTROLLERS:/PATH`. With cgroup v2, the list of controllers is empty.
        let dir = |controller: &str| {
            text.lines().find_map(|line| {
                let (names, path) = line.split_once(':')?.1.split_once(":/")?;
                // Skip the root group (an empty path), which counts the whole machine.
                let is_match = names.split(',').any(|name| name == controller) && !path.is_empty();
                is_match.then(|| root.join("sys/fs/cgroup").join(controller).join(path))
            })
        };

        match dir("cpuacct") {
            Some(cpu) => Some(Self::V1 { cpu, memory: dir("memory") }),
            None => dir("").map(Self::V2),
        }
    }

    /// Reads the group's counters. As in `docker stats`, memory excludes the inactive page cache.
    /// It is 0 if the kernel's memory controller is off.
    pub(super) fn read(&self) -> Option<Counters> {
        let text = |dir: &Path, file: &str| read_to_string(dir.join(file)).ok();
        let number = |dir: &Path, file: &str| text(dir, file)?.trim().parse::<u64>().ok();

        let used = |dir: &Path, total: &str, cache: &str| {
            Some(number(dir, total)?.saturating_sub(field(&text(dir, "memory.stat")?, cache)?))
        };

        let (cpu_ns, memory_bytes) = match self {
            Self::V1 { cpu, memory } => (
                number(cpu, "cpuacct.usage")?,
                memory
                    .as_ref()
                    .and_then(|dir| used(dir, "memory.usage_in_bytes", "total_inactive_file")),
            ),
            Self::V2(dir) => (
                field(&text(dir, "cpu.stat")?, "usage_usec")?.wrapping_mul(1_000),
                used(dir, "memory.current", "inactive_file"),
            ),
        };
        Some(Counters { cpu_ns, memory_bytes: memory_bytes.unwrap_or_default() })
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
            ("proc/4/cgroup", "0::/no-memory.scope\n"),
            ("sys/fs/cgroup/no-memory.scope/cpu.stat", "usage_usec 7\n"),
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

        let without_memory = Cgroup::of(root.path(), 4).unwrap().read();
        assert_eq!(without_memory, Some(Counters { cpu_ns: 7_000, memory_bytes: 0 }));
    }

    #[test]
    fn the_name_of_a_process_cannot_shift_its_fields() {
        let stat = "9 (a) S 1 (b) S 1 9 8 0 -1 4 0 0 0 0 1 2 3 4 20 0 1 0 55 1000 77 0";
        let expected = ProcessStat { session: 8, cpu_ticks: 10, resident_pages: 77 };
        assert_eq!(parse_process_stat(stat), Some(expected));
        assert_eq!(parse_process_stat("9 (a) S 1"), None);
    }
}
