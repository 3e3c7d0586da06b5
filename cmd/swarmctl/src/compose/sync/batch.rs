//! The files that a deploy or a rollback writes into one volume.
//!
//! A [`Batch`] is compared with the volume while the command plans, and again before it is written.
//! It changes nothing unless both comparisons agree.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use compose::{Owners, SeedFile};
use deploy::{Baseline, Fingerprint};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::READS_MAX;
use super::replaced::{self, Record, SavedFile};
use super::rule::{Preference, Step};
use super::volume::{Existing, Outgoing, VolumeCopy, is_mounted};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::wait::Wait;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
const CONTAINER_WAIT_MAX: Duration = Duration::from_secs(3);

/// A version of a file that the volume is to have.
pub(super) struct Wanted {
    pub content: Content,
    pub fingerprint: Fingerprint,
    /// The versions that commands have sent. The application has written any other.
    pub sent: Vec<Fingerprint>,
}

pub(super) enum Content {
    Project(SeedFile),
    Saved(SavedFile),
}

impl Wanted {
    pub(super) fn relative(&self) -> &Path {
        match &self.content {
            Content::Project(file) => &file.relative,
            Content::Saved(file) => &file.relative,
        }
    }

    pub(super) fn step(&self, in_volume: Option<Existing>) -> Step {
        let found = in_volume.map(|existing| existing.fingerprint);
        let sent = found.filter(|found| self.sent.contains(found)).or(self.sent.first().copied());
        Step::of(self.fingerprint, sent, in_volume, Preference::None)
    }
}

/// The directory of the project that files come from.
#[derive(Default)]
pub(super) struct Source {
    pub directory: PathBuf,
    pub owners: Owners,
}

/// The wanted files of one volume, with what happens to each.
pub(super) struct Batch {
    pub volume: String,
    source: Source,
    files: Vec<(Wanted, Step)>,
    /// What the files replace.
    replaced: Vec<SavedFile>,
    /// Why that cannot be kept for a rollback, if so. `replaced` is then empty.
    pub unsaved: Option<CliError>,
    /// Whether each node has its own copy of the volume.
    pub has_separate_copies: bool,
}

impl Batch {
    /// Compares files with the volume on every node that has it. Those that another mount covers
    /// are dropped.
    pub(super) async fn compare(
        client: &Client,
        stack: &str,
        volume: &str,
        source: Source,
        mut wanted: Vec<Wanted>,
    ) -> Result<Self> {
        let copies = find_copies(client, stack, volume).await?;
        wanted.retain(|file| copies.iter().all(|copy| copy.reaches(file.relative())));

        let files = wanted.into_iter().map(|file| (file, Step::Nothing)).collect();
        let mut batch = Self {
            volume: volume.to_owned(),
            source,
            files,
            replaced: Vec::new(),
            unsaved: None,
            has_separate_copies: copies.iter().any(|copy| copy.is_separate),
        };
        for copy in &copies {
            let found = batch.read(copy).await?;
            let mut updated = Vec::new();
            for ((file, step), in_volume) in batch.files.iter_mut().zip(found) {
                let here = file.step(in_volume);
                if here == Step::Update && *step < here {
                    updated.push(file.relative().to_owned());
                }
                *step = here.max(*step);
            }

            if batch.unsaved.is_none() {
                batch.unsaved = batch.fetch_replaced(copy, &updated).await.err();
            }
        }

        if batch.unsaved.is_some() {
            batch.replaced.clear();
        }
        Ok(batch)
    }

    async fn fetch_replaced(&mut self, copy: &VolumeCopy<'_>, paths: &[PathBuf]) -> Result<()> {
        for path in paths {
            self.replaced.extend(copy.save(path).await?);
            replaced::check_size(&self.replaced)
                .map_err(|why| CliError::Failed(why.to_string()))?;
        }
        Ok(())
    }

    async fn read(&self, copy: &VolumeCopy<'_>) -> Result<Vec<Option<Existing>>> {
        let reads: Vec<_> =
            self.files.iter().map(|(file, _)| Box::pin(copy.read(file.relative()))).collect();
        let found = stream::iter(reads).buffered(READS_MAX).try_collect().await?;

        // The container may have stopped meanwhile, and so have made files look removed.
        copy.require_visible().await?;
        Ok(found)
    }

    /// Returns the paths of the files, with their steps.
    pub(super) fn steps(&self) -> impl Iterator<Item = (&Path, Step)> {
        self.files.iter().map(|(file, step)| (file.relative(), *step))
    }

    /// Notes in a baseline the versions that the volume has after the batch.
    pub(super) fn record_in(&self, baseline: &mut Baseline) {
        for (file, step) in &self.files {
            if *step == Step::Nothing || step.sends() {
                baseline.set(file.relative(), file.fingerprint);
            }
        }
    }

    /// Compares the batch again, and returns what to write on each node.
    pub(super) async fn prepare<'a>(
        &'a self,
        client: &'a Client,
        stack: &str,
    ) -> Result<Ready<'a>> {
        let mut nodes = Vec::new();
        for copy in find_copies(client, stack, &self.volume).await? {
            let mut due = Vec::new();
            for ((file, planned), in_volume) in self.files.iter().zip(self.read(&copy).await?) {
                let step = file.step(in_volume);
                if step > *planned || has_been_edited(file) {
                    return Err(CliError::Failed(format!(
                        "{} has just been changed, in the project or in volume {}\nhint: run the \
                         command again",
                        file.relative().display(),
                        self.volume
                    )));
                }
                if step.sends() && planned.sends() {
                    due.push((&file.content, in_volume));
                }
            }
            nodes.push(NodeWrites { copy, due });
        }
        Ok(Ready { batch: self, nodes })
    }

    /// Stores the files that the batch replaces for the release with this number, if there are any.
    pub(super) async fn save(
        &self,
        client: &Client,
        stack: &str,
        release: u64,
    ) -> Result<Option<Record>> {
        if self.replaced.is_empty() {
            return Ok(None);
        }
        Record::create(client, stack, &self.volume, release, &self.replaced).await.map(Some)
    }

    /// Returns the files that would undo the batch. Those that it adds stay.
    pub(super) fn reversed(&self) -> Vec<Wanted> {
        let sent: BTreeSet<_> =
            self.steps().filter(|(_, step)| step.sends()).map(|(path, _)| path).collect();
        let to_wanted = |saved: &SavedFile| {
            let (file, _) =
                self.files.iter().find(|(file, _)| file.relative() == saved.relative)?;
            Some(Wanted {
                content: Content::Saved(saved.clone()),
                fingerprint: saved.existing.fingerprint,
                sent: vec![file.fingerprint],
            })
        };
        let replaced = self.replaced.iter().filter(|saved| sent.contains(saved.relative.as_path()));
        replaced.filter_map(to_wanted).collect()
    }
}

fn has_been_edited(file: &Wanted) -> bool {
    let Content::Project(local) = &file.content else {
        return false;
    };
    Fingerprint::of_file(local).ok() != Some(file.fingerprint)
}

/// A service that keeps crashing has no usable container for a moment after each crash.
pub(super) async fn find_copies<'a>(
    client: &'a Client,
    stack: &str,
    volume: &str,
) -> Result<Vec<VolumeCopy<'a>>> {
    let no_container = || CliError::Failed("no container writes to the volume".to_owned());
    let mut wait = Wait::begin().every(RETRY_PAUSE).at_most(CONTAINER_WAIT_MAX);
    loop {
        let copies = VolumeCopy::find_all(client, stack, volume).await?;
        let shown = match copies.first() {
            Some(_) => require_all_visible(&copies).await,
            None if is_mounted(client, stack, volume).await? => Err(no_container()),
            None => return Err(no_container()),
        };
        if shown.is_ok() || wait.is_over() {
            return shown.map(|()| copies);
        }
        wait.pause().await;
    }
}

async fn require_all_visible(copies: &[VolumeCopy<'_>]) -> Result<()> {
    for copy in copies {
        copy.require_visible().await?;
    }
    Ok(())
}

/// A batch that has just been compared.
pub(super) struct Ready<'a> {
    batch: &'a Batch,
    nodes: Vec<NodeWrites<'a>>,
}

struct NodeWrites<'a> {
    copy: VolumeCopy<'a>,
    /// Each file, with what it replaces.
    due: Vec<(&'a Content, Option<Existing>)>,
}

impl Ready<'_> {
    /// Writes the files, and records them as sent.
    pub(super) async fn write(&self, client: &Client, stack: &str) -> Result<()> {
        let Batch { volume, source, .. } = self.batch;
        for NodeWrites { copy, due } in &self.nodes {
            let mut outgoing = Vec::new();
            let mut saved = Vec::new();
            for &(content, replaces) in due {
                match content {
                    Content::Project(file) => outgoing.push(Outgoing { file, replaces }),
                    Content::Saved(file) => saved.push(file),
                }
            }

            if !outgoing.is_empty() {
                copy.write(&source.directory, &source.owners, &outgoing).await?;
            }
            if !saved.is_empty() {
                copy.restore(&saved).await?;
            }
        }

        let mut baseline = Baseline::load(client, volume).await?.unwrap_or_default();
        self.batch.record_in(&mut baseline);
        baseline.store(client, stack, volume).await
    }
}
