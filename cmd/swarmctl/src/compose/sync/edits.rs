//! Plans what a deploy does about the files that Git tracks in writable directories.
//!
//! | The file | The deploy |
//! |---|---|
//! | is new or edited | sends it, unless the application has changed it too |
//! | is so, and each node has a copy | also needs consent, because a later copy lacks the edit |
//! | is removed, and the volume still has it | needs consent, because no file is ever deleted |
//! | differs in a volume without a [`Baseline`] | needs consent, because either may be the newer |
//!
//! Any other file may be test data. The deploy's plan learns which versions the volumes will have,
//! and asks about the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use compose::{Seed, Stack};
use deploy::{Baseline, Fingerprint, SourceVersions};
use rpc::Refusal;

use super::batch::{Batch, Content, Source, Wanted, find_copies};
use super::databases::Databases;
use super::rule::Step;
use super::tracked::Tracked;
use super::transfer::Transfer;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;

/// The most files that a message names.
const NAMED_MAX: usize = 10;

/// Ends the messages about files that the user must choose a version of.
const CHOICE: &str = "choose a version with `compose sync FILE --overwrite` or `--keep`";

/// What a deploy does about tracked files.
pub(in crate::compose) struct Edits<'a> {
    client: &'a Client,
    stack: String,
    pub transfer: Transfer<'a>,
    /// The sources that have been read, by their volumes.
    pub versions: BTreeMap<String, SourceVersions>,
    /// The differences that stay, as sentences.
    pub harms: Vec<String>,
    sources: Vec<TrackedSource>,
}

struct TrackedSource {
    seed: Seed,
    tracked: Tracked,
    /// Whether its volume has no baseline, and could not be compared before the deploy.
    is_uncompared: bool,
    /// For a volume without a baseline that was compared, the records to begin with.
    first_records: Option<FirstRecords>,
}

/// The result of comparing the tracked files with a volume that has no baseline.
struct FirstRecords {
    /// The tracked files, which count as sent from now on.
    sent: Baseline,
    /// All files. The others among them count as left out.
    current: Baseline,
    /// Names the tracked files that differ, if there are any.
    harm: Option<String>,
}

impl<'a> Edits<'a> {
    /// Compares the tracked files with their volumes. Nothing is changed.
    ///
    /// # Errors
    /// If the application has changed one of the edited files too.
    pub(in crate::compose) async fn plan(client: &'a Client, stack: &Stack) -> Result<Self> {
        let mut edits = Self {
            client,
            stack: stack.name.clone(),
            transfer: Transfer::empty(client, &stack.name),
            versions: BTreeMap::new(),
            harms: Vec::new(),
            sources: Vec::new(),
        };
        for seed in stack.seeds.iter().filter(|seed| !seed.is_copy) {
            match Box::pin(edits.add(seed)).await {
                // On a machine that is not a manager, a dry run checks the files alone.
                Err(error) if error.is(Refusal::NoManager) => {}
                added => added?,
            }
        }

        let conflicts = edits.transfer.files(|step| step == Step::Conflict);
        if conflicts.is_empty() {
            return Ok(edits);
        }
        Err(CliError::Failed(format!(
            "cannot deploy the project, nothing was changed: both you and the application have \
             changed {}\nhint: fetch its version with `compose cp`, and then {CHOICE}",
            named(conflicts)
        )))
    }

    async fn add(&mut self, seed: &Seed) -> Result<()> {
        let tracked = Tracked::of(self.client, seed).await?;
        if tracked.now.is_empty() && tracked.removed.is_empty() {
            return Ok(());
        }
        let removal = self.describe_removal(seed, &tracked.removed).await;
        self.harms.extend(removal);

        let baseline = Baseline::load(self.client, &seed.volume).await?;
        let lacks_baseline = baseline.is_none();
        let mut first_records = None;
        match baseline {
            Some(sent) => self.plan_sending(seed, &tracked, sent).await,
            None => first_records = self.compare_without_baseline(seed, &tracked).await,
        }

        self.harms.extend(first_records.as_ref().and_then(|records| records.harm.clone()));
        let is_uncompared = lacks_baseline && first_records.is_none();
        let seed = seed.clone();
        self.sources.push(TrackedSource { seed, tracked, is_uncompared, first_records });
        Ok(())
    }

    async fn plan_sending(&mut self, seed: &Seed, tracked: &Tracked, mut sent: Baseline) {
        // The deploy's plan reports an unreadable source.
        let Ok((current, edited)) = read(seed, &tracked.now, &sent) else {
            return;
        };

        if !edited.is_empty() {
            match self.compare(seed, edited).await {
                // The edits then need consent like any other.
                Ok(Batch { unsaved: Some(why), .. }) | Err(why) => out::note_with_hints(&format!(
                    "warning: cannot send your edits of {}: {why}",
                    seed.shown
                )),
                Ok(batch) => {
                    if batch.has_separate_copies {
                        self.harms.push(format!(
                            "{} has a copy on each node, and only those in use now get your \
                             edits; add :ro to deploy them on every node",
                            seed.shown
                        ));
                    }

                    batch.record_in(&mut sent);
                    self.transfer.add(seed.shown.clone(), batch);
                }
            }
        }

        tracked.removed.iter().for_each(|relative| sent.forget(relative));
        self.versions.insert(seed.volume.clone(), SourceVersions { current, sent });
    }

    async fn compare(&self, seed: &Seed, files: Vec<Wanted>) -> Result<Batch> {
        let directory = seed.directory().unwrap_or_default();
        let source = Source { directory, owners: seed.owners.clone() };
        Box::pin(Batch::compare(self.client, &self.stack, &seed.volume, source, files)).await
    }

    /// Names the removed files that the volume still has, or may have.
    async fn describe_removal(&self, seed: &Seed, removed: &BTreeSet<PathBuf>) -> Option<String> {
        if removed.is_empty() {
            return None;
        }
        let copies = find_copies(self.client, &self.stack, &seed.volume).await.unwrap_or_default();

        let mut remaining = Vec::new();
        for relative in removed {
            let mut is_gone = !copies.is_empty();
            for copy in &copies {
                is_gone &= matches!(Box::pin(copy.read(relative)).await, Ok(None));
            }
            remaining.extend((!is_gone).then(|| shown(seed, relative)));
            if remaining.len() > NAMED_MAX {
                break;
            }
        }

        (!remaining.is_empty()).then(|| {
            let files = named(remaining);
            format!(
                "you have removed {files}, which the volume keeps; delete that with `compose exec`"
            )
        })
    }

    /// Returns `None` if the source or its volume cannot be read.
    async fn compare_without_baseline(
        &self,
        seed: &Seed,
        tracked: &Tracked,
    ) -> Option<FirstRecords> {
        let mut sent = Baseline::default();
        let (current, files) = read(seed, &tracked.now, &sent).ok()?;
        files.iter().for_each(|file| sent.set(file.relative(), file.fingerprint));

        let batch = self.compare(seed, files).await.ok()?;
        let differing =
            batch.steps().filter(|(_, step)| matches!(step, Step::Add | Step::Conflict));
        let differing: Vec<_> = differing.map(|(relative, _)| shown(seed, relative)).collect();
        let harm = (!differing.is_empty()).then(|| {
            format!(
                "the volume does not have your version of {}, and nothing records who has changed \
                 that; {CHOICE}",
                named(differing)
            )
        });
        Some(FirstRecords { sent, current, harm })
    }

    /// Compares the volumes that no container had before the deploy, as after `compose down`.
    ///
    /// # Errors
    /// If one of them lacks the project's version of a file, unless the user `accepts` that.
    pub(in crate::compose) async fn check_late(&mut self, accepts: bool) -> Result<()> {
        let mut sources = std::mem::take(&mut self.sources);
        let mut harms = Vec::new();
        for source in sources.iter_mut().filter(|source| source.is_uncompared) {
            // The deploy has given a new volume its baseline.
            if Baseline::load(self.client, &source.seed.volume).await?.is_none() {
                let records = self.compare_without_baseline(&source.seed, &source.tracked).await;
                harms.extend(records.as_ref().and_then(|records| records.harm.clone()));
                source.first_records = records;
            }
        }
        self.sources = sources;

        if !accepts && !harms.is_empty() {
            return Err(CliError::Failed(format!("the services run, but {}", harms.join("; "))));
        }
        harms.iter().for_each(|harm| out::note(&format!("warning: {harm}")));
        Ok(())
    }

    /// Records what a successful deploy has settled. Without these records, commands only ask
    /// again, or compare less, so a failure is a warning.
    pub(in crate::compose) async fn record(&self) {
        for source in &self.sources {
            if let Err(why) = self.record_source(source).await {
                out::note(&format!(
                    "warning: cannot record the files of {}: {why}",
                    source.seed.shown
                ));
            }
        }
    }

    async fn record_source(&self, source: &TrackedSource) -> Result<()> {
        let Self { client, stack, .. } = self;
        let TrackedSource { seed: Seed { volume, .. }, tracked, .. } = source;

        if let Some(FirstRecords { sent, current, .. }) = &source.first_records {
            if current != sent {
                current.leave_out(client, stack, volume).await?;
            }
            sent.store(client, stack, volume).await?;
        } else if !tracked.removed.is_empty()
            && let Some(mut sent) = Baseline::load(client, volume).await?
        {
            tracked.removed.iter().for_each(|relative| sent.forget(relative));
            sent.store(client, stack, volume).await?;
        }
        tracked.store(client, stack, volume).await
    }
}

/// Returns the versions of all files of a source, and the edits that a deploy may send.
fn read(
    seed: &Seed,
    tracked: &BTreeSet<PathBuf>,
    sent: &Baseline,
) -> io::Result<(Baseline, Vec<Wanted>)> {
    let files = seed.files()?;
    let databases = Databases::among(&files)?;

    let mut current = Baseline::default();
    let mut edited = Vec::new();
    for file in files {
        let fingerprint = Fingerprint::of_file(&file)?;
        current.set(&file.relative, fingerprint);

        let last_sent = sent.get(&file.relative);
        if last_sent != Some(fingerprint)
            && tracked.contains(&file.relative)
            && databases.of(&file.relative).is_none()
        {
            let sent = Vec::from_iter(last_sent);
            edited.push(Wanted { content: Content::Project(file), fingerprint, sent });
        }
    }
    Ok((current, edited))
}

fn shown(seed: &Seed, relative: &Path) -> String {
    out::escape::line(&Path::new(&seed.shown).join(relative).display().to_string())
}

fn named(mut files: Vec<String>) -> String {
    let more = if files.len() > NAMED_MAX { " and more" } else { "" };
    files.truncate(NAMED_MAX);
    files.join(", ") + more
}
