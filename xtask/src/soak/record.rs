//! The last run of every area, in one text file that is meant to be read and committed.
//!
//! ```text
//! [year] 2027-01-02  35134313  1 of 1 passed in 21:07
//! passed     21:07  integration/loopback year::levels_off
//!   missed target: private memory in KiB: from 24166 to 30822
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;

const HEADER: &str = "\
# The last run of each area of `cargo xtask soak`, which writes this file. See design/testing.md.
# An area has a date and a commit. A test has a result, and its time in minutes and seconds.
";

/// How a line begins that belongs to the result above it.
const MISSED_TARGET: &str = "  missed target: ";

/// Begins another line of that kind.
const FIRST_SEED: &str = "  first seed: ";

/// When the run of an area began, and on which commit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) date: String,
    pub(super) commit: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has not run since its area began again.
    #[default]
    Untried,
    Failed,
    /// The machine lacks something that cannot be installed.
    Skipped,
    Passed,
}

impl Outcome {
    const ALL: [Self; 4] = [Self::Untried, Self::Failed, Self::Skipped, Self::Passed];

    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Untried => "untried",
            Self::Failed => "FAILED",
            Self::Skipped => "skipped",
            Self::Passed => "passed",
        }
    }
}

/// The result of one job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) outcome: Outcome,
    /// The time of its last run, or zero.
    pub(super) took: Duration,
    pub(super) missed_targets: Vec<String>,
    /// The first seed, if the job ran fresh seeds.
    pub(super) first_seed: Option<u64>,
}

/// The run of one area, which may have been interrupted and continued.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) stamp: Stamp,
    pub(super) jobs: BTreeMap<String, Entry>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    path: PathBuf,
    runs: BTreeMap<String, Run>,
}

impl Record {
    /// Reads the file. One that does not exist is an empty record.
    pub(super) fn load(path: PathBuf) -> anyhow::Result<Self> {
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            result => result.with_context(|| format!("read {}", path.display()))?,
        };

        let mut reader = Reader::default();
        for (number, line) in (1..).zip(text.lines()) {
            reader.read(line).with_context(|| {
                format!(
                    "{}:{number}: invalid line\n\
                     hint: after a merge conflict, keep either version of the whole file",
                    path.display()
                )
            })?;
        }
        Ok(Self { path, runs: reader.runs })
    }

    /// Replaces the file in one step, so that an interruption cannot damage it.
    pub(super) fn save(&self) -> anyhow::Result<()> {
        let mut text = HEADER.to_owned();
        for (area, run) in &self.runs {
            let Stamp { date, commit } = &run.stamp;
            text += &format!("\n[{area}] {date}  {commit}  {}\n", run.totals());
            text.extend(run.jobs.iter().map(|(job, entry)| format_job(job, entry)));
        }

        let partial = self.path.with_extension("new");
        fs::write(&partial, text)
            .and_then(|()| fs::rename(&partial, &self.path))
            .with_context(|| format!("write {}", self.path.display()))
    }

    pub(super) fn run(&self, area: &str) -> Option<&Run> {
        self.runs.get(area)
    }

    pub(super) fn result(&self, area: &str, job: &str) -> Option<&Entry> {
        self.runs.get(area)?.jobs.get(job)
    }

    /// Begins another run of an area, in which no earlier pass counts. A failure stays until its
    /// job has run again, and so does each time, which decides the order.
    pub(super) fn begin(&mut self, area: &str, stamp: Stamp, jobs: &[&str]) {
        let mut earlier = self.runs.remove(area).map(|run| run.jobs).unwrap_or_default();
        let jobs = jobs.iter().map(|job| {
            let mut entry = earlier.remove(*job).unwrap_or_default();
            if entry.outcome != Outcome::Failed {
                entry = Entry { took: entry.took, ..Entry::default() };
            }
            ((*job).to_owned(), entry)
        });
        self.runs.insert(area.to_owned(), Run { stamp, jobs: jobs.collect() });
    }

    /// Records a result in the run that an area has begun.
    pub(super) fn set_result(&mut self, area: &str, job: &str, entry: Entry) {
        if let Some(run) = self.runs.get_mut(area) {
            run.jobs.insert(job.to_owned(), entry);
        }
    }
}

impl Run {
    pub(super) fn has_passed(&self) -> bool {
        self.jobs.values().all(|entry| entry.outcome == Outcome::Passed)
    }

    /// Returns how many jobs have passed, and the sum of their times.
    pub(super) fn totals(&self) -> String {
        let passed = self.jobs.values().filter(|entry| entry.outcome == Outcome::Passed);

        // The file has whole seconds, and the sum must not change when it is read again.
        let time = Duration::from_secs(passed.clone().map(|entry| entry.took.as_secs()).sum());
        format!("{} of {} passed in {}", passed.count(), self.jobs.len(), format_time(time))
    }
}

/// Parses the file line by line.
#[derive(Default)]
struct Reader {
    runs: BTreeMap<String, Run>,
    area: String,
    job: String,
}

impl Reader {
    /// Returns `None` if the line is invalid.
    fn read(&mut self, line: &str) -> Option<()> {
        if line.is_empty() || line.starts_with('#') {
            return Some(());
        }

        if let Some(heading) = line.strip_prefix('[') {
            let (area, columns) = heading.split_once(']')?;
            let mut words = columns.split_whitespace().map(str::to_owned);
            let stamp = Stamp { date: words.next()?, commit: words.next()? };
            self.area = area.to_owned();
            self.runs.insert(self.area.clone(), Run { stamp, jobs: BTreeMap::new() });
            return Some(());
        }

        let jobs = &mut self.runs.get_mut(&self.area)?.jobs;
        if let Some(target) = line.strip_prefix(MISSED_TARGET) {
            jobs.get_mut(&self.job)?.missed_targets.push(target.to_owned());
        } else if let Some(seed) = line.strip_prefix(FIRST_SEED) {
            jobs.get_mut(&self.job)?.first_seed = Some(seed.parse().ok()?);
        } else {
            let (job, entry) = parse_result(line)?;
            jobs.insert(job.clone(), entry);
            self.job = job;
        }
        Some(())
    }
}

fn format_job(job: &str, entry: &Entry) -> String {
    let mut text = format!("{:<7} {:>8}  {job}\n", entry.outcome.word(), format_time(entry.took));
    text.extend(entry.first_seed.map(|seed| format!("{FIRST_SEED}{seed}\n")));
    text.extend(entry.missed_targets.iter().map(|target| format!("{MISSED_TARGET}{target}\n")));
    text
}

/// Returns the name of the job, and its result.
fn parse_result(line: &str) -> Option<(String, Entry)> {
    let words: Vec<_> = line.split_whitespace().collect();
    let [word, time, ref job @ ..] = words[..] else {
        return None;
    };

    let outcome = Outcome::ALL.into_iter().find(|outcome| outcome.word() == word)?;
    let (minutes, seconds) = time.split_once(':')?;
    let seconds =
        u64::from(minutes.parse::<u32>().ok()?) * 60 + u64::from(seconds.parse::<u8>().ok()?);
    Some((job.join(" "), Entry { outcome, took: Duration::from_secs(seconds), ..Entry::default() }))
}

/// Formats a time as minutes and seconds.
pub(super) fn format_time(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = "
[rig] 2027-01-02  35134313  1 of 4 passed in 62:05
FAILED      0:01  $ script --flag
  first seed: 1700
passed     62:05  integration/rig a::b on system
  missed target: memory: from 1 to 2
  missed target: speed
untried     3:00  integration/rig c
skipped     0:02  integration/rig d
";

    fn load(text: &str) -> (tempfile::TempDir, anyhow::Result<Record>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record.txt");
        fs::write(&path, text).unwrap();
        (dir, Record::load(path))
    }

    #[test]
    fn a_record_is_written_as_it_was_read() {
        let (_dir, record) = load(BODY);
        let record = record.unwrap();
        let entry = record.result("rig", "integration/rig a::b on system").unwrap();
        assert_eq!((entry.outcome, entry.took.as_secs()), (Outcome::Passed, 3725));
        assert_eq!(entry.missed_targets, ["memory: from 1 to 2", "speed"]);
        assert_eq!(record.result("rig", "$ script --flag").unwrap().first_seed, Some(1700));

        record.save().unwrap();
        assert_eq!(fs::read_to_string(&record.path).unwrap(), format!("{HEADER}{BODY}"));
    }

    #[test]
    fn a_damaged_record_is_refused_with_its_line() {
        for (old, new, line) in [
            ("FAILED", "<<<<<<< HEAD\nFAILED", 3),
            ("FAILED", "failed", 3),
            ("1700", "many", 4),
            ("passed     62:05", "passed 62", 5),
            ("[rig] 2027-01-02  35134313  1 of 4 passed in 62:05\n", "", 2),
        ] {
            let error = load(&BODY.replace(old, new)).1.unwrap_err().to_string();
            assert!(error.contains(&format!("record.txt:{line}: invalid line")), "{error}");
        }
    }

    #[test]
    fn the_record_of_the_repository_is_valid_and_names_only_areas_that_exist() {
        let path = crate::workspace::root().join(crate::soak::checkout::RECORD);
        assert!(path.exists());
        for area in Record::load(path).unwrap().runs.keys() {
            crate::soak::areas::named(area).unwrap();
        }
    }
}
