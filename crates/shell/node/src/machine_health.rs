//! Finds the faults of a machine that make its node [impaired](types::impairment).
//!
//! It has no timer. Each time that the agent describes the node, it reads three files of `/proc`,
//! and about once a minute it starts a test write, for which nothing waits. The reasons have no
//! figures, because each change of them is a write to the log.

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use types::impairment::RECOVERY_TIME;
use types::{EngineLabel, Labels};

use crate::config::NodeConfig;

/// The minimum time between two samples. The agent describes the node every 20 seconds.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(19);

/// The number of bad samples in a row that make a symptom count, which take about a minute.
const BAD_SAMPLES_MIN: u32 = 3;

/// The percentage of time for which all tasks may wait for memory, or for I/O.
const STALL_PERCENT_MAX: u128 = 10;

/// The percentage of processor time that the hypervisor may withhold.
const STEAL_PERCENT_MAX: u64 = 30;

const WRITE_INTERVAL: Duration = Duration::from_secs(60);

/// A test write that takes this long confirms I/O pressure.
const SLOW_WRITE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Symptom {
    FailedWrite,
    MemoryPressure,
    IoPressure,
    Steal,
}

impl Symptom {
    fn reason(self) -> &'static str {
        match self {
            Self::FailedWrite => "a test write to its state directory has failed or hangs",
            Self::MemoryPressure => "it is short of memory",
            Self::IoPressure => "its disks are overloaded",
            Self::Steal => "its hypervisor withholds processor time",
        }
    }
}

/// Watches the machine.
pub(crate) struct MachineHealth {
    state_dir: PathBuf,
    proc_dir: PathBuf,
    monitor: Mutex<Monitor>,
}

struct Monitor {
    last: Sample,
    history: History,
    /// The test write, which has its own thread because a frozen disk blocks it.
    write: Option<JoinHandle<WriteResult>>,
    written_at: Instant,
}

impl MachineHealth {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let root = config.reboot.simulated_root.as_deref().unwrap_or(Path::new("/"));
        let proc_dir = root.join("proc");

        let now = Instant::now();
        let monitor = Monitor {
            last: Sample::read(&proc_dir, now),
            history: History::default(),
            write: None,
            written_at: now,
        };
        Self { state_dir: config.state_dir.clone(), proc_dir, monitor: Mutex::new(monitor) }
    }

    /// Checks the machine if that is due, and adds its faults to the node's engine labels.
    pub(crate) fn describe(&self, labels: &mut Labels) {
        let mut monitor = self.monitor.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();

        if now.duration_since(monitor.last.at) >= SAMPLE_INTERVAL_MIN {
            let sample = Sample::read(&self.proc_dir, now);
            let mut symptoms = sample.symptoms_since(&monitor.last);
            let is_suspect = symptoms.contains(&Symptom::IoPressure);
            monitor.check_write(&self.state_dir, is_suspect, now).amend(&mut symptoms);

            monitor.history.record(&symptoms, now);
            monitor.last = sample;
        }

        if let Some(reasons) = monitor.history.reasons() {
            EngineLabel::ImpairedMachine.set(labels, reasons);
        }
    }
}

impl Monitor {
    /// Collects the result of the last test write, and starts the next one if it is due.
    fn check_write(&mut self, dir: &Path, is_suspect: bool, now: Instant) -> WriteResult {
        if self.write.as_ref().is_some_and(|write| !write.is_finished()) {
            return WriteResult::Failed;
        }

        let finished = self.write.take().and_then(|write| write.join().ok());
        let result = finished.unwrap_or(WriteResult::Good);

        // While anything is wrong, each sample needs a result.
        let is_due = now.duration_since(self.written_at) >= WRITE_INTERVAL;
        if is_due || is_suspect || result == WriteResult::Failed {
            let dir = dir.to_owned();
            self.write = std::thread::Builder::new().spawn(move || time_write(&dir)).ok();
            self.written_at = now;
        }
        result
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteResult {
    Good,
    Slow,
    /// It has returned an error, or still hangs.
    Failed,
}

impl WriteResult {
    /// Corrects the symptoms that the kernel's figures suggest. On an otherwise idle machine, any
    /// backup or pull stalls "all" tasks, so I/O pressure counts only if it delays other writes.
    fn amend(self, symptoms: &mut Vec<Symptom>) {
        match self {
            Self::Good => symptoms.retain(|symptom| *symptom != Symptom::IoPressure),
            Self::Slow => {}
            Self::Failed => symptoms.push(Symptom::FailedWrite),
        }
    }
}

fn time_write(dir: &Path) -> WriteResult {
    let start = Instant::now();

    match test_write(dir) {
        Ok(()) if start.elapsed() < SLOW_WRITE => WriteResult::Good,
        Ok(()) => WriteResult::Slow,
        Err(error) => {
            tracing::debug!(%error, "a test write has failed");
            WriteResult::Failed
        }
    }
}

/// Writes a file that has no name. A full disk is not a failure, because it has its own report.
fn test_write(dir: &Path) -> io::Result<()> {
    let written = tempfile::tempfile_in(dir).and_then(|mut file| {
        file.write_all(b"test")?;
        file.sync_data()
    });

    match written {
        Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
        other => other,
    }
}

/// The kernel's counters at one time. A kernel may lack any of them.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    memory_stall: Option<Duration>,
    io_stall: Option<Duration>,
    cpu: Option<CpuTicks>,
}

#[derive(Debug, Clone, Copy)]
struct CpuTicks {
    total: u64,
    stolen: u64,
}

impl Sample {
    fn read(proc_dir: &Path, at: Instant) -> Self {
        let text = |file: &str| read_to_string(proc_dir.join(file)).unwrap_or_default();
        Self {
            at,
            memory_stall: parse_full_stall(&text("pressure/memory")),
            io_stall: parse_full_stall(&text("pressure/io")),
            cpu: parse_cpu_ticks(&text("stat")),
        }
    }

    fn symptoms_since(&self, earlier: &Self) -> Vec<Symptom> {
        let elapsed = self.at.duration_since(earlier.at).as_micros();
        let has_stalled = |before: Option<Duration>, after: Option<Duration>| {
            before.zip(after).is_some_and(|(before, after)| {
                after.saturating_sub(before).as_micros() * 100 > elapsed * STALL_PERCENT_MAX
            })
        };
        let has_lost_time = earlier.cpu.zip(self.cpu).is_some_and(|(before, after)| {
            let total = after.total.saturating_sub(before.total);
            let stolen = after.stolen.saturating_sub(before.stolen);
            stolen.saturating_mul(100) > total.saturating_mul(STEAL_PERCENT_MAX)
        });

        let mut symptoms = Vec::new();
        if has_stalled(earlier.memory_stall, self.memory_stall) {
            symptoms.push(Symptom::MemoryPressure);
        }
        if has_stalled(earlier.io_stall, self.io_stall) {
            symptoms.push(Symptom::IoPressure);
        }
        if has_lost_time {
            symptoms.push(Symptom::Steal);
        }
        symptoms
    }
}

/// Returns for how long all tasks have waited, from a file in `/proc/pressure`.
fn parse_full_stall(text: &str) -> Option<Duration> {
    let line = text.lines().find(|line| line.starts_with("full "))?;
    let micros = line.split_whitespace().find_map(|word| word.strip_prefix("total="))?;
    micros.parse().ok().map(Duration::from_micros)
}

/// Parses `/proc/stat`. Steal time is the eighth figure. The later ones are part of the first two.
fn parse_cpu_ticks(text: &str) -> Option<CpuTicks> {
    let words = text.lines().next()?.split_whitespace().skip(1).take(8);
    let ticks: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
    let total = ticks.iter().copied().fold(0, u64::saturating_add);
    Some(CpuTicks { total, stolen: *ticks.get(7)? })
}

/// Turns the symptoms of single samples into a verdict that seldom changes.
#[derive(Debug, Default)]
struct History {
    /// The number of bad samples in a row, for each symptom of the last sample.
    streaks: BTreeMap<Symptom, u32>,
    /// The symptoms that count, each with the time at which it was last seen.
    confirmed: BTreeMap<Symptom, Instant>,
}

impl History {
    fn record(&mut self, symptoms: &[Symptom], now: Instant) {
        self.streaks.retain(|symptom, _| symptoms.contains(symptom));
        self.confirmed.retain(|_, seen_at| now.duration_since(*seen_at) < RECOVERY_TIME);

        for symptom in symptoms {
            let streak = self.streaks.entry(*symptom).or_default();
            *streak += 1;
            if *streak >= BAD_SAMPLES_MIN || self.confirmed.contains_key(symptom) {
                self.confirmed.insert(*symptom, now);
            }
        }
    }

    fn reasons(&self) -> Option<String> {
        let reasons: Vec<_> = self.confirmed.keys().map(|symptom| symptom.reason()).collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_secs(20);

    /// Returns the symptoms if the kernel's files change like this within one step.
    fn symptoms(files: &[(&str, &str, &str)]) -> Vec<Symptom> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("pressure")).unwrap();
        let start = Instant::now();

        for (file, before, _) in files {
            std::fs::write(dir.path().join(file), before).unwrap();
        }
        let earlier = Sample::read(dir.path(), start);

        for (file, _, after) in files {
            std::fs::write(dir.path().join(file), after).unwrap();
        }
        Sample::read(dir.path(), start + STEP).symptoms_since(&earlier)
    }

    #[test]
    fn full_stalls_and_steal_time_count_above_their_thresholds() {
        let idle = "some avg10=0.00 total=0\nfull avg10=0.00 total=0\n";
        let found = symptoms(&[
            ("pressure/memory", idle, "some total=2100000\nfull total=2100000"),
            ("pressure/io", idle, "some avg10=9.00 total=9000000\nfull avg10=9.00 total=1900000"),
            ("stat", "cpu  0 0 0 0 0 0 0 0 0 0", "cpu  60 0 0 9 0 0 0 31 60 0"),
        ]);
        assert_eq!(found, [Symptom::MemoryPressure, Symptom::Steal]);
    }

    #[test]
    fn a_backup_that_delays_no_other_write_is_no_symptom() {
        let amended = |write: WriteResult| {
            let mut found = symptoms(&[("pressure/io", "full total=0", "full total=18000000")]);
            write.amend(&mut found);
            found
        };

        assert!(amended(WriteResult::Good).is_empty());
        assert_eq!(amended(WriteResult::Slow), [Symptom::IoPressure]);
        assert_eq!(amended(WriteResult::Failed), [Symptom::IoPressure, Symptom::FailedWrite]);
    }

    #[test]
    fn a_kernel_without_the_figures_has_no_symptoms() {
        assert!(symptoms(&[]).is_empty());
        assert!(
            symptoms(&[("stat", "cpu 1 2 3", "cpu 4 5 x"), ("pressure/io", "", "full ")])
                .is_empty()
        );
    }

    #[test]
    fn a_symptom_counts_after_a_minute_and_until_five_good_ones() {
        let mut history = History::default();
        let mut now = Instant::now();
        let mut play = |samples: &str| {
            for sample in samples.chars() {
                let symptoms: &[Symptom] = if sample == 'x' { &[Symptom::Steal] } else { &[] };
                now += STEP;
                history.record(symptoms, now);
            }
            history.reasons().is_some()
        };

        assert!(!play("xx.xx"));
        assert!(play("x"));
        assert!(play("..........x.............."));
        assert!(!play("."));
    }

    #[test]
    fn a_test_write_leaves_nothing_and_fails_without_its_directory() {
        let dir = tempfile::tempdir().unwrap();

        test_write(dir.path()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert_eq!(time_write(&dir.path().join("missing")), WriteResult::Failed);
    }
}
