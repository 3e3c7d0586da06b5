//! Plans the return of the files that releases have replaced in volumes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;

use deploy::Baseline;

use super::batch::{Batch, Content, Source, Wanted};
use super::replaced::{Record, SavedFile};
use super::rule::Step;
use super::transfer::Transfer;
use crate::client::Client;
use crate::error::Result;
use crate::out;

/// The files of a rollback.
pub(in crate::compose) struct Restoration<'a> {
    pub transfer: Transfer<'a>,
    /// The files that cannot return, as sentences.
    pub harms: Vec<String>,
    records: Vec<Record>,
}

impl<'a> Restoration<'a> {
    /// Plans to give each file the version that it had in the release `target`.
    pub(in crate::compose) async fn plan(
        client: &'a Client,
        stack: &str,
        target: u64,
    ) -> Result<Self> {
        let mut records = Record::list(client, stack).await?;
        records.retain(|record| record.release > target);

        let mut by_volume = BTreeMap::<_, Vec<_>>::new();
        for record in &records {
            by_volume.entry(record.volume.clone()).or_default().extend(record.files(client).await?);
        }

        let mut transfer = Transfer::empty(client, stack);
        let mut harms = Vec::new();
        for (volume, saved) in by_volume {
            let baseline = Baseline::load(client, &volume).await?.unwrap_or_default();
            let wanted = earliest(saved, &baseline);
            let compared = Batch::compare(client, stack, &volume, Source::default(), wanted).await;
            match compared {
                Ok(batch) => {
                    if let Some(why) = &batch.unsaved {
                        out::note(&format!(
                            "warning: only a deploy brings the later files of {volume} back: {why}"
                        ));
                    }
                    transfer.add(volume, batch);
                }
                Err(why) => {
                    let why = why.to_string();
                    let cause = why.lines().next().unwrap_or_default();
                    harms.push(format!("volume {volume} keeps its later files: {cause}"));
                }
            }
        }

        let refused = transfer.files(Step::is_refused).into_iter();
        harms
            .extend(refused.map(|file| format!("the application has changed {file}, so it stays")));
        Ok(Self { transfer, harms, records })
    }

    /// Restores the files without a release, as after an automatic rollback that no command has
    /// followed. No later rollback needs their records.
    pub(in crate::compose) async fn run_alone(&self, client: &Client) -> Result<()> {
        self.write().await?;
        for record in &self.records {
            record.remove(client).await?;
        }
        Ok(())
    }

    /// Writes the files, without saving what they replace.
    pub(in crate::compose) async fn write(&self) -> Result<()> {
        self.transfer.write(None, &mut Vec::new()).await
    }
}

/// Picks the first version of each file among those that were saved, oldest first. The volume may
/// have any of the later ones, because a snapshot returns with the files of its time.
fn earliest(saved: Vec<SavedFile>, baseline: &Baseline) -> Vec<Wanted> {
    let mut wanted = BTreeMap::<PathBuf, Wanted>::new();
    for file in saved {
        let fingerprint = file.existing.fingerprint;
        match wanted.entry(file.relative.clone()) {
            Entry::Occupied(mut earlier) => earlier.get_mut().sent.push(fingerprint),
            Entry::Vacant(place) => {
                let sent = Vec::from_iter(baseline.get(&file.relative));
                place.insert(Wanted { content: Content::Saved(file), fingerprint, sent });
            }
        }
    }
    wanted.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(name: &str, content: &str) -> SavedFile {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        let mut builder = tar::Builder::new(Vec::new());
        builder.append_data(&mut header, name, content.as_bytes()).unwrap();

        let bytes = builder.into_inner().unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let entry = archive.entries().unwrap().next().unwrap().unwrap();
        SavedFile::read(name.into(), entry).unwrap()
    }

    #[test]
    fn the_earliest_version_replaces_any_that_was_sent_and_none_of_the_application() {
        let mut baseline = Baseline::default();
        baseline.set("page".as_ref(), saved("page", "third").existing.fingerprint);

        let wanted = earliest(vec![saved("page", "first"), saved("page", "second")], &baseline);

        assert_eq!(wanted.len(), 1);
        for (in_volume, expected) in [
            (Some("first"), Step::Nothing),
            (Some("second"), Step::Update),
            (Some("third"), Step::Update),
            (Some("theirs"), Step::Conflict),
            (None, Step::Conflict),
        ] {
            let existing = in_volume.map(|content| saved("page", content).existing);
            assert_eq!(wanted[0].step(existing), expected, "{in_volume:?}");
        }
    }
}
