//! Plans which edits of writable directories a deploy sends: those of the files that Git tracks.
//!
//! Any other file may be test data. The deploy's plan learns which versions the volumes will have,
//! and asks about the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use compose::{Seed, Stack};
use deploy::{Baseline, Fingerprint, SourceVersions, release};
use rpc::Refusal;

use super::batch::{Batch, Content, Source, Wanted};
use super::databases::Databases;
use super::rule::Step;
use super::transfer::Transfer;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;

/// The most conflicts that an error names.
const NAMED_MAX: usize = 10;

/// The edits that a deploy sends.
pub(in crate::compose) struct Edits<'a> {
    pub transfer: Transfer<'a>,
    /// The sources that have been read, by their volumes.
    pub versions: BTreeMap<String, SourceVersions>,
}

impl<'a> Edits<'a> {
    /// Compares the edited files with their volumes. Nothing is changed.
    ///
    /// # Errors
    /// If the application has changed one of them too.
    pub(in crate::compose) async fn plan(client: &'a Client, stack: &Stack) -> Result<Self> {
        let mut transfer = Transfer::empty(client, &stack.name);
        let mut versions = BTreeMap::new();
        for seed in stack.seeds.iter().filter(|seed| !seed.is_copy) {
            let Some(directory) = seed.directory() else { continue };
            let tracked = release::tracked_files(&directory);
            if tracked.is_empty() {
                continue;
            }

            // Without a record, nothing tells an edit from the application's change. The deploy's
            // plan reports that, and an unreadable source.
            let Some(mut sent) = load_baseline(client, seed).await? else { continue };
            let Ok((current, edited)) = read(seed, &tracked, &sent) else { continue };

            if !edited.is_empty() {
                let source = Source { directory, owners: seed.owners.clone() };
                let batch = Batch::compare(client, &stack.name, &seed.volume, source, edited).await;
                if let Some(batch) = if_sendable(seed, batch) {
                    batch.record_in(&mut sent);
                    transfer.add(seed.shown.clone(), batch);
                }
            }
            versions.insert(seed.volume.clone(), SourceVersions { current, sent });
        }

        refuse_conflicts(transfer.files(|step| step == Step::Conflict))?;
        Ok(Self { transfer, versions })
    }
}

/// On a machine that is not a manager, a dry run checks the files alone.
async fn load_baseline(client: &Client, seed: &Seed) -> Result<Option<Baseline>> {
    match Baseline::load(client, &seed.volume).await {
        Err(error) if error.is(Refusal::NoManager) => Ok(None),
        loaded => loaded,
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

/// Drops a batch that cannot be sent, or undone. Its edits then need consent like any other.
fn if_sendable(seed: &Seed, compared: Result<Batch>) -> Option<Batch> {
    let why = match compared {
        Ok(Batch { unsaved: Some(why), .. }) | Err(why) => why,
        Ok(batch) => return Some(batch),
    };
    out::note_with_hints(&format!("warning: cannot send your edits of {}: {why}", seed.shown));
    None
}

fn refuse_conflicts(mut files: Vec<String>) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }

    let more = if files.len() > NAMED_MAX { " and more" } else { "" };
    files.truncate(NAMED_MAX);
    Err(CliError::Failed(format!(
        "cannot deploy the project, nothing was changed: both you and the application have changed \
         {}{more}\nhint: fetch its version with `compose cp`, and then run `compose sync` for the \
         file with --overwrite or --keep",
        files.join(", ")
    )))
}
