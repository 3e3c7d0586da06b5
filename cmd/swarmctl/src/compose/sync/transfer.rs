//! Writes files into volumes as a part of a release.
//!
//! ```text
//! plan ──> save what is replaced ──> write ──> start the release ──> undo, if that is rolled back
//! ```
//!
//! A deploy sends the edits of the files that Git tracks, and a rollback the versions that later
//! releases have replaced. The files are written first, so that new tasks start with them. See
//! `design/decisions/0531-send-edits-into-volumes.md`.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use deploy::release;
use wire::swarm::v1::ReleaseState;

use super::batch::{Batch, Source};
use super::replaced::Record;
use super::rule::Step;
use crate::client::Client;
use crate::error::Result;
use crate::out;
use crate::wait::Wait;

/// The delay between looks at the release. Earlier tasks should find their files when they return.
const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// The files that one command writes.
pub(in crate::compose) struct Transfer<'a> {
    client: &'a Client,
    stack: String,
    /// Each batch, with the name of its source or volume in the output.
    batches: Vec<(String, Batch)>,
}

impl<'a> Transfer<'a> {
    pub(in crate::compose) fn empty(client: &'a Client, stack: &str) -> Self {
        Self { client, stack: stack.to_owned(), batches: Vec::new() }
    }

    pub(super) fn add(&mut self, shown: String, batch: Batch) {
        self.batches.push((shown, batch));
    }

    /// Returns the files whose steps pass a test, as the output names them.
    pub(super) fn files(&self, has_step: impl Fn(Step) -> bool) -> Vec<String> {
        let mut files = Vec::new();
        for (shown, batch) in &self.batches {
            let matching = batch.steps().filter(|(_, step)| has_step(*step));
            let paths = matching.map(|(relative, _)| Path::new(shown).join(relative));
            files.extend(paths.map(|path| out::escape::line(&path.display().to_string())));
        }
        files
    }

    pub(in crate::compose) fn changes_files(&self) -> bool {
        !self.files(Step::sends).is_empty()
    }

    /// Lists the changes as a dry run does.
    pub(in crate::compose) fn diff(&self) -> Vec<String> {
        self.lines("+", "~")
    }

    fn lines(&self, for_added: &str, for_updated: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for (prefix, wanted) in [(for_added, Step::Add), (for_updated, Step::Update)] {
            let files = self.files(|step| step == wanted);
            lines.extend(files.iter().map(|file| format!("{prefix} file {file}")));
        }
        lines
    }

    /// Writes the files, and then runs `change`, which starts the next release and follows it. Puts
    /// the earlier files back if the release does not start, or is rolled back.
    pub(in crate::compose) async fn around<T>(
        &self,
        change: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if self.batches.is_empty() {
            return change.await;
        }

        let number = self.next_release().await?;
        let mut records = Vec::new();
        let mut early_undo = None;
        let result = match Box::pin(self.write(Some(number), &mut records)).await {
            Err(error) => Err(error),
            Ok(()) => {
                let mut change = pin!(change);
                tokio::select! {
                    result = &mut change => result,
                    () = self.await_rollback(number) => {
                        let (result, undone) = tokio::join!(change, Box::pin(self.undo(&records)));
                        early_undo = Some(undone);
                        result
                    }
                }
            }
        };

        if result.is_ok() || records.is_empty() {
            return result;
        }

        let undone = match early_undo {
            Some(Ok(())) => Ok(()),
            // The rollback was replacing the containers, and may have failed for lack of the files.
            Some(Err(_)) => Box::pin(self.undo(&records)).await,
            None => Box::pin(self.undo_unless_kept(number, &records)).await,
        };
        if let Err(why) = undone {
            out::note(&format!("warning: cannot restore the replaced files: {why}"));
            out::note("hint: `swarmctl compose rollback` restores them");
        }
        result
    }

    /// Like [`Self::around`], for a deploy that is not a release, and so stays as it has failed.
    pub(in crate::compose) async fn before<T>(
        &self,
        change: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if !self.batches.is_empty() {
            let number = self.next_release().await?;
            Box::pin(self.write(Some(number), &mut Vec::new())).await?;
        }
        change.await
    }

    /// The services of a stack without releases are recorded as its first one.
    async fn next_release(&self) -> Result<u64> {
        let releases = release::list(self.client, &self.stack).await?;
        Ok(releases.first().map_or(1, |newest| newest.number) + 1)
    }

    /// Writes all batches, unless one of their files has changed since they were compared. With the
    /// number of a release, it first adds what they replace to `records`.
    pub(super) async fn write(
        &self,
        release: Option<u64>,
        records: &mut Vec<Record>,
    ) -> Result<()> {
        let Self { client, stack, batches } = self;
        let mut prepared = Vec::new();
        for (_, batch) in batches {
            prepared.push(batch.prepare(client, stack).await?);
        }

        if let Some(release) = release {
            for (_, batch) in batches {
                records.extend(batch.save(client, stack, release).await?);
            }
        }
        for ready in &prepared {
            ready.write(client, stack).await?;
        }
        self.lines("added", "updated").iter().try_for_each(|line| out::print(line))
    }

    async fn state_of(&self, number: u64) -> Result<Option<ReleaseState>> {
        let releases = release::list(self.client, &self.stack).await?;
        Ok(releases.iter().find(|release| release.number == number).map(|found| found.state()))
    }

    async fn await_rollback(&self, number: u64) {
        let mut wait = Wait::begin().every(LOOK_PAUSE);
        while !matches!(self.state_of(number).await, Ok(Some(ReleaseState::RollingBack))) {
            wait.pause().await;
        }
    }

    /// A release that continues, or stays as it has failed, keeps its files.
    async fn undo_unless_kept(&self, number: u64, records: &[Record]) -> Result<()> {
        match self.state_of(number).await? {
            None | Some(ReleaseState::RollingBack | ReleaseState::RolledBack) => {
                self.undo(records).await
            }
            Some(_) => Ok(()),
        }
    }

    async fn undo(&self, records: &[Record]) -> Result<()> {
        let Self { client, stack, batches } = self;
        let mut reversed = Self::empty(client, stack);
        for (shown, batch) in batches {
            let wanted = batch.reversed();
            if !wanted.is_empty() {
                let compared =
                    Batch::compare(client, stack, &batch.volume, Source::default(), wanted);
                reversed.add(shown.clone(), compared.await?);
            }
        }

        for (_, batch) in &reversed.batches {
            batch.prepare(client, stack).await?.write(client, stack).await?;
        }
        for file in reversed.files(Step::sends) {
            out::note(&format!("restored file {file}"));
        }
        for file in reversed.files(Step::is_refused) {
            out::note(&format!("warning: the application has changed {file}, so it stays"));
        }

        for record in records {
            record.remove(client).await?;
        }
        Ok(())
    }
}
