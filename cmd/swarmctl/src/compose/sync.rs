//! `compose sync`: sends edited files into the volume of a writable directory.
//!
//! Each file has three versions: the project's, the volume's, and the one that was last sent,
//! which the [`Baseline`] records. [`Step::of`] compares them. All files are compared before
//! the first is written, and one conflict stops the command. Nothing is ever deleted.
//!
//! Deploys and rollbacks write files by the same rule, as a [`transfer`].

mod batch;
mod databases;
mod edits;
mod replaced;
mod restore;
mod rule;
mod tracked;
mod transfer;
mod volume;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use compose::{Seed, SeedFile, Stack};
use deploy::release::Lease;
use deploy::{Baseline, Fingerprint};
use futures_util::{StreamExt, TryStreamExt, stream};

use self::databases::Databases;
pub(super) use self::edits::Edits;
pub(super) use self::restore::Restoration;
use self::rule::{Preference, Step};
use self::volume::{Existing, Outgoing, VolumeCopy};
use super::{ProjectArgs, report, up};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;

/// The most files that are read from a node at a time.
const READS_MAX: usize = 8;

/// Each file takes a request, so more than these take a noticeable time.
const QUIET_FILES_MAX: usize = 200;

/// Flags of `compose sync`.
#[derive(Debug, Args)]
pub(super) struct SyncArgs {
    /// Replace the files that the application has changed or removed
    #[arg(long)]
    overwrite: bool,
    /// Leave the files that the application has changed or removed, and send the others
    #[arg(long, conflicts_with = "overwrite")]
    keep: bool,
    /// A directory of the project that a service writes to, or a path in it
    #[arg(value_name = "PATH")]
    path: PathBuf,
}

impl SyncArgs {
    fn preference(&self) -> Preference {
        if self.overwrite {
            Preference::Project
        } else if self.keep {
            Preference::Application
        } else {
            Preference::None
        }
    }
}

/// The files that the user has named.
struct Selection<'a> {
    seed: &'a Seed,
    /// The directory of the seed.
    directory: PathBuf,
    /// The named path, relative to that.
    inside: PathBuf,
}

impl<'a> Selection<'a> {
    /// Finds the innermost writable directory that contains a path.
    fn find(stack: &'a Stack, path: &Path) -> Result<Self> {
        let shown = path.display();
        let unreadable = |why| CliError::Failed(format!("cannot read {shown}: {why}"));
        let path = path.canonicalize().map_err(unreadable)?;

        let candidates = stack.seeds.iter().filter(|seed| !seed.is_copy).filter_map(|seed| {
            let directory = seed.directory()?;
            let inside = path.strip_prefix(&directory).ok()?.to_owned();
            Some(Self { seed, directory, inside })
        });
        candidates.min_by_key(|found| found.inside.components().count()).ok_or_else(|| {
            CliError::Failed(format!(
                "{shown} is not in a directory of the project that a service writes to\n\
                 hint: `compose up` deploys the files of read-only mounts"
            ))
        })
    }

    /// Returns the selected files that may be sent, and warns of the edited databases among them.
    fn without_databases<'f>(
        &self,
        files: &'f [SeedFile],
        baseline: &Baseline,
    ) -> Result<Vec<&'f SeedFile>> {
        let databases = Databases::among(files).map_err(|why| self.unreadable(&why))?;
        let mut others = Vec::new();
        let mut edited = BTreeSet::new();
        for file in files.iter().filter(|file| file.relative.starts_with(&self.inside)) {
            match databases.of(&file.relative) {
                None => others.push(file),
                Some(_) if baseline.get(&file.relative) == Some(self.fingerprint(file)?) => {}
                Some(database) => _ = edited.insert(self.shown(database)),
            }
        }
        if edited.is_empty() {
            return Ok(others);
        }

        let text = format!(
            "databases are not sent, because that could damage those in the volume: {}\n\
             hint: load a dump, or stop the service and use `compose cp`",
            Vec::from_iter(edited).join(", ")
        );
        if others.is_empty() {
            return Err(CliError::Failed(text));
        }
        out::note_with_hints(&format!("warning: {text}"));
        Ok(others)
    }

    fn fingerprint(&self, file: &SeedFile) -> Result<Fingerprint> {
        Fingerprint::of_file(file).map_err(|why| self.unreadable(&why))
    }

    fn shown(&self, relative: &Path) -> String {
        Path::new(&self.seed.shown).join(relative).display().to_string()
    }

    fn unreadable(&self, why: &std::io::Error) -> CliError {
        CliError::Failed(format!("cannot read {}: {why}", self.seed.shown))
    }
}

/// What happens to one file on one node.
struct Comparison<'a> {
    file: &'a SeedFile,
    in_project: Fingerprint,
    in_volume: Option<Existing>,
    step: Step,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &SyncArgs,
    dry_run: bool,
) -> Result<()> {
    let host = project.host(client).await?;
    let mut files = project.load(&host, &[], true)?;
    up::set_deployed(client, &mut files).await?;
    report::replace_traefik(client, &mut files, &host).await?;
    let stack = Stack::of(&files, &host).map_err(report::error)?;

    let sync = SyncRun {
        client,
        stack: &stack.name,
        selection: Selection::find(&stack, &args.path)?,
        preference: args.preference(),
        dry_run,
    };
    if dry_run {
        return sync.run().await;
    }

    // A deploy would replace the containers, and another transfer the baseline.
    let lease = Lease::new(client, &stack.name, None);
    lease.hold(Box::pin(sync.run())).await
}

struct SyncRun<'a> {
    client: &'a Client,
    stack: &'a str,
    selection: Selection<'a>,
    preference: Preference,
    dry_run: bool,
}

impl SyncRun<'_> {
    async fn run(&self) -> Result<()> {
        let Self { client, selection, .. } = self;
        let seed = selection.seed;
        let copies = VolumeCopy::find_all(client, self.stack, &seed.volume).await?;
        if copies.is_empty() {
            return Err(CliError::Failed(format!(
                "no container writes to {}\nhint: deploy the project, or start its service",
                seed.shown
            )));
        }

        let files = seed.files().map_err(|why| selection.unreadable(&why))?;
        let mut baseline = Baseline::load(client, &seed.volume).await?.unwrap_or_default();
        let selected = selection.without_databases(&files, &baseline)?;
        let mut compared = Vec::new();
        for copy in &copies {
            compared.push(self.compare(copy, &selected, &baseline).await?);
        }
        self.refuse_conflicts(&compared)?;

        if self.dry_run {
            out::note("dry run: nothing is sent");
            return self.print(&compared, Step::verb);
        }
        for (copy, comparisons) in copies.iter().zip(&compared) {
            self.send(copy, comparisons).await?;
        }
        self.print(&compared, Step::verb)?;

        // A kept file is recorded too, so that the user is asked again only after another edit.
        for comparison in compared.iter().flatten() {
            baseline.set(&comparison.file.relative, comparison.in_project);
        }
        self.record(baseline, &files).await
    }

    async fn compare<'f>(
        &self,
        copy: &VolumeCopy<'_>,
        files: &[&'f SeedFile],
        baseline: &Baseline,
    ) -> Result<Vec<Comparison<'f>>> {
        let mut reads = Vec::new();
        for &file in files {
            let in_project = self.selection.fingerprint(file)?;
            let sent = baseline.get(&file.relative);

            if copy.reaches(&file.relative) {
                reads.push(async move {
                    let in_volume = copy.read(&file.relative).await?;
                    let step = Step::of(in_project, sent, in_volume, self.preference);
                    Ok::<_, CliError>(Comparison { file, in_project, in_volume, step })
                });
            } else if sent != Some(in_project) {
                let shown = self.selection.shown(&file.relative);
                out::note(&format!(
                    "warning: {shown} is not sent, because another mount covers it"
                ));
            }
        }
        if reads.len() > QUIET_FILES_MAX {
            out::note(&format!("comparing {} files; name a path to compare fewer", reads.len()));
        }

        let compared = stream::iter(reads).buffered(READS_MAX).try_collect().await?;
        // The container may have stopped meanwhile, and so have made files look removed.
        copy.require_visible().await?;
        Ok(compared)
    }

    /// Writes the files that need it. Comparing a large directory takes a while, so it first makes
    /// sure that the application has not changed these files since.
    async fn send(&self, copy: &VolumeCopy<'_>, comparisons: &[Comparison<'_>]) -> Result<()> {
        let due: Vec<_> = comparisons.iter().filter(|comparison| comparison.step.sends()).collect();
        if due.is_empty() {
            return Ok(());
        }

        let reads: Vec<_> =
            due.iter().map(|comparison| Box::pin(copy.read(&comparison.file.relative))).collect();
        let current: Vec<_> = stream::iter(reads).buffered(READS_MAX).try_collect().await?;

        let mut outgoing = Vec::new();
        for (comparison, replaces) in due.into_iter().zip(current) {
            let found = replaces.map(|existing| existing.fingerprint);
            let is_unchanged = found == comparison.in_volume.map(|existing| existing.fingerprint);
            // Nodes can share one volume, which then has the file already.
            let is_sent = found == Some(comparison.in_project);
            let is_database = replaces.is_some_and(|existing| existing.is_database);
            let may_overwrite = self.preference == Preference::Project && !is_database;
            if !is_unchanged && !is_sent && !may_overwrite {
                return Err(CliError::Failed(format!(
                    "the application has just changed {}\nhint: run the command again",
                    self.selection.shown(&comparison.file.relative)
                )));
            }
            outgoing.push(Outgoing { file: comparison.file, replaces });
        }

        copy.write(&self.selection.directory, &self.selection.seed.owners, &outgoing).await
    }

    fn refuse_conflicts(&self, compared: &[Vec<Comparison<'_>>]) -> Result<()> {
        if compared.iter().flatten().all(|comparison| comparison.step != Step::Conflict) {
            return Ok(());
        }

        self.print(compared, |step| if step == Step::Conflict { step.verb() } else { None })?;
        let kept = compared.iter().flatten().filter(|comparison| comparison.step == Step::Keep);
        let kept: BTreeSet<_> = kept.map(|comparison| &comparison.file.relative).collect();
        Err(CliError::Failed(describe_conflict(kept.len())))
    }

    /// Prints a line for each file whose step has a verb, once for all nodes.
    fn print(
        &self,
        compared: &[Vec<Comparison<'_>>],
        verb: impl Fn(Step) -> Option<&'static str>,
    ) -> Result<()> {
        let mut lines: Vec<_> = compared
            .iter()
            .flatten()
            .filter_map(|comparison| {
                Some(format!(
                    "{} {}",
                    verb(comparison.step)?,
                    self.selection.shown(&comparison.file.relative)
                ))
            })
            .collect();
        lines.sort();
        lines.dedup();

        if lines.is_empty() {
            out::note(&format!("nothing to send from {}", self.selection.seed.shown));
        }
        lines.iter().try_for_each(|line| out::print(&out::escape::line(line)))
    }

    async fn record(&self, mut baseline: Baseline, files: &[SeedFile]) -> Result<()> {
        let seed = self.selection.seed;
        let is_whole = self.selection.inside.as_os_str().is_empty();
        let removed = if is_whole { baseline.keep_only(files) } else { 0 };
        if removed > 0 {
            out::note_with_hints(&format!(
                "warning: files that you have removed from {} are not deleted in the volume \
                 ({removed})\nhint: if they are still there, delete them with `compose exec`",
                seed.shown
            ));
        }

        baseline.store(self.client, self.stack, &seed.volume).await.map_err(|error| {
            CliError::Failed(format!("the files were sent, but that was not recorded: {error}"))
        })
    }
}

/// Returns the refusal of a transfer with conflicts. A user who fetches only those would lose the
/// `kept` other files by following its hint.
fn describe_conflict(kept: usize) -> String {
    let refusal = "the application may have changed these files, so nothing was sent\nhint: fetch \
                   its versions with `compose cp`, and then add --overwrite or --keep";
    if kept == 0 {
        return refusal.to_owned();
    }
    format!(
        "{refusal}\nhint: --overwrite also replaces other files that the application has changed \
         ({kept}); name a single file to limit it, or list them with --keep --dry-run"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_says_whether_overwriting_would_replace_further_files() {
        assert!(!describe_conflict(0).contains("also replaces"));
        assert!(describe_conflict(2).contains("the application has changed (2)"));
    }
}
