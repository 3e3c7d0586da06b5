//! The last result of every job, in one text file that is meant to be read and committed.
//!
//! ```text
//! [year] 1 of 1 passed in 21:07  #LISTING
//! passed    21:07  2027-01-02  35134313   integration/loopback year::levels_off  #COVERED/INPUTS
//!   missed target: private memory in KiB: from 24166 to 30822
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;

use super::inputs::Fingerprint;

const HEADER: &str = "\
# The last result of each test of `cargo xtask soak`, which writes this file. See design/testing.md.
# Columns: result, minutes:seconds, date, commit (+ with uncommitted changes), test, source hashes.
";

/// How the line of a job without a result begins.
const UNTRIED: &str = "untried ";

/// How a line begins that belongs to the result above it.
const MISSED_TARGET: &str = "  missed target: ";

/// Begins another line of that kind.
const FIRST_SEED: &str = "  first seed: ";

/// Separates the hashes from the part of a line that is for people.
const HASHES: &str = "  #";

/// When a job ran, and on which commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) date: String,
    pub(super) commit: String,
}

/// The result of one job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) passed: bool,
    pub(super) took: Duration,
    pub(super) stamp: Stamp,
    pub(super) sources: Fingerprint,
    pub(super) missed_targets: Vec<String>,
    /// The first seed, if the job ran fresh seeds.
    pub(super) first_seed: Option<u64>,
}

/// The jobs of one area.
#[derive(Debug, Default, PartialEq, Eq)]
struct Section {
    /// The hash of the files in which the jobs were found. It is empty if those are unknown.
    listing: String,
    jobs: BTreeMap<String, Option<Entry>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    path: PathBuf,
    sections: BTreeMap<String, Section>,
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
        Ok(Self { path, sections: reader.sections })
    }

    /// Replaces the file in one step, so that an interruption cannot damage it.
    pub(super) fn save(&self) -> anyhow::Result<()> {
        let mut text = HEADER.to_owned();
        for (area, section) in &self.sections {
            text += &format!("\n[{area}] {}{HASHES}{}\n", section.totals(), section.listing);
            text.extend(section.jobs.iter().map(|(job, entry)| format_job(job, entry.as_ref())));
        }

        let partial = self.path.with_extension("new");
        fs::write(&partial, text)
            .and_then(|()| fs::rename(&partial, &self.path))
            .with_context(|| format!("write {}", self.path.display()))
    }

    pub(super) fn jobs(&self, area: &str) -> impl Iterator<Item = &str> {
        let section = self.sections.get(area);
        section.into_iter().flat_map(|section| section.jobs.keys().map(String::as_str))
    }

    pub(super) fn result(&self, area: &str, job: &str) -> Option<&Entry> {
        self.sections.get(area)?.jobs.get(job)?.as_ref()
    }

    pub(super) fn listing(&self, area: &str) -> Option<&str> {
        Some(&self.sections.get(area)?.listing)
    }

    /// Returns how many of an area's jobs have passed, and the sum of their times.
    pub(super) fn totals(&self, area: &str) -> Option<String> {
        self.sections.get(area).map(Section::totals)
    }

    /// Replaces the list of an area's jobs, and keeps the results of those that remain. The list
    /// counts as outdated until [`Self::set_listing`] says where it was found.
    pub(super) fn set_jobs<'a>(&mut self, area: &str, jobs: impl Iterator<Item = &'a str>) {
        let mut earlier = self.sections.remove(area).unwrap_or_default().jobs;
        let jobs = jobs.map(|job| (job.to_owned(), earlier.remove(job).flatten())).collect();
        self.sections.insert(area.to_owned(), Section { listing: String::new(), jobs });
    }

    pub(super) fn set_listing(&mut self, area: &str, listing: String) {
        self.sections.entry(area.to_owned()).or_default().listing = listing;
    }

    pub(super) fn set_result(&mut self, area: &str, job: &str, entry: Entry) {
        self.sections.entry(area.to_owned()).or_default().jobs.insert(job.to_owned(), Some(entry));
    }
}

impl Section {
    fn totals(&self) -> String {
        let entries = || self.jobs.values().flatten();
        let passed = entries().filter(|entry| entry.passed).count();

        // The file has whole seconds, and the sum must not change when it is read again.
        let time = Duration::from_secs(entries().map(|entry| entry.took.as_secs()).sum());
        format!("{passed} of {} passed in {}", self.jobs.len(), format_time(time))
    }
}

/// Parses the file line by line.
#[derive(Default)]
struct Reader {
    sections: BTreeMap<String, Section>,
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
            self.area = heading.split_once(']')?.0.to_owned();
            let listing = heading.rsplit_once(HASHES)?.1.to_owned();
            self.sections.insert(self.area.clone(), Section { listing, jobs: BTreeMap::new() });
            return Some(());
        }

        let jobs = &mut self.sections.get_mut(&self.area)?.jobs;
        if let Some(target) = line.strip_prefix(MISSED_TARGET) {
            jobs.get_mut(&self.job)?.as_mut()?.missed_targets.push(target.to_owned());
        } else if let Some(seed) = line.strip_prefix(FIRST_SEED) {
            jobs.get_mut(&self.job)?.as_mut()?.first_seed = Some(seed.parse().ok()?);
        } else if let Some(job) = line.strip_prefix(UNTRIED) {
            jobs.insert(job.trim_start().to_owned(), None);
        } else {
            let (job, entry) = parse_result(line)?;
            jobs.insert(job.clone(), Some(entry));
            self.job = job;
        }
        Some(())
    }
}

fn format_job(job: &str, entry: Option<&Entry>) -> String {
    let Some(Entry { passed, took, stamp, sources, missed_targets, first_seed }) = entry else {
        return format!("{UNTRIED:<40}{job}\n");
    };

    let result = if *passed { "passed" } else { "FAILED" };
    let Stamp { date, commit } = stamp;
    let Fingerprint { covered, inputs } = sources;
    let time = format_time(*took);

    let mut text = format!("{result} {time:>8}  {date}  {commit:<9}  {job}");
    text += &format!("{HASHES}{covered}/{inputs}\n");
    text.extend(first_seed.map(|seed| format!("{FIRST_SEED}{seed}\n")));
    text.extend(missed_targets.iter().map(|target| format!("{MISSED_TARGET}{target}\n")));
    text
}

/// Returns the name of the job, and its result.
fn parse_result(line: &str) -> Option<(String, Entry)> {
    let (columns, hashes) = line.rsplit_once(HASHES)?;
    let (covered, inputs) = hashes.split_once('/')?;
    let words: Vec<_> = columns.split_whitespace().collect();
    let [result @ ("passed" | "FAILED"), time, date, commit, ref job @ ..] = words[..] else {
        return None;
    };
    let (minutes, seconds) = time.split_once(':')?;
    let seconds =
        u64::from(minutes.parse::<u32>().ok()?) * 60 + u64::from(seconds.parse::<u8>().ok()?);

    let entry = Entry {
        passed: result == "passed",
        took: Duration::from_secs(seconds),
        stamp: Stamp { date: date.to_owned(), commit: commit.to_owned() },
        sources: Fingerprint { covered: covered.to_owned(), inputs: inputs.to_owned() },
        missed_targets: Vec::new(),
        first_seed: None,
    };
    Some((job.join(" "), entry))
}

/// Formats a time as minutes and seconds.
pub(super) fn format_time(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = "
[rig] 1 of 3 passed in 62:06  #aa
FAILED     0:01  2027-01-02  35134313+  $ script --flag  #b/c
  first seed: 1700
passed    62:05  2027-01-03  de36341b   integration/rig a::b on system  #d/e
  missed target: memory: from 1 to 2  #1
  missed target: speed
untried                                 integration/rig c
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
        assert_eq!((entry.passed, entry.took.as_secs()), (true, 3725));
        assert_eq!(entry.missed_targets, ["memory: from 1 to 2  #1", "speed"]);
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
            ("62:05", "62", 5),
            ("  #d/e", "", 5),
            ("[rig] 1 of 3 passed in 62:06  #aa\n", "", 2),
        ] {
            let error = load(&BODY.replace(old, new)).1.unwrap_err().to_string();
            assert!(error.contains(&format!("record.txt:{line}: invalid line")), "{error}");
        }
    }

    #[test]
    fn the_record_of_the_repository_is_valid() {
        use crate::soak::checkout::{Checkout, WorkingTree};

        assert!(WorkingTree.record().exists());
        Record::load(WorkingTree.record()).unwrap();
    }
}
