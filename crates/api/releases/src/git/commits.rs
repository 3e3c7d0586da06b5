//! Records the subject and the author of the commit that a job has fetched.

use cluster_state::Draft;
use types::git::{CommitSummary, GitSource};

use super::{Run, Target, store};
use crate::Result;

/// Adds a summary to the attempt of a job, unless another attempt has replaced it.
///
/// # Errors
/// If the cluster state rejects the change.
pub fn describe_commit(draft: &mut Draft, run: &Run, summary: &CommitSummary) -> Result<()> {
    let state = draft.state();
    let Some(stored) = state.git_sources().get(run.source.id) else {
        return Ok(());
    };

    let mut source = GitSource::clone(stored);
    let attempt = match &run.job.target {
        Target::Stack => source.progress.attempt.as_mut(),
        Target::Preview(branch) => source.progress.previews.get_mut(branch),
        Target::DryRun | Target::Removal(_) => None,
    };
    if let Some(attempt) = attempt.filter(|attempt| attempt.commit == run.job.commit) {
        attempt.summary.clone_from(summary);
    }
    store(draft, source)
}
