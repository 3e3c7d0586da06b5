//! Notices that another build has come between the build and the deploy of a pipeline.
//!
//! Builds and deploys say from which checkout and commit they run. A deploy is refused if a recent
//! build, which its project has not deployed, is closer to it than the image that it would get.

use cluster_state::State;
use wire::swarm::v1::DeploySource;

use super::{Effect, View};
use crate::image::builders::recent_builds;
use crate::image::builds::is_released;

/// How closely the sources of a build match those of a deploy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    None,
    /// The same directory, whose files may have changed since.
    Checkout,
    /// The same commit, without local edits. The two may run on different machines.
    Commit,
    /// The user has chosen the image with `--images-from`, in this directory and at this commit.
    Choice,
}

/// Returns what stands for the checkout of an image that the user takes from another project. Its
/// revision stays that of the original, so this includes the revision of the files.
pub fn checkout_of_choice(deploy: &DeploySource) -> String {
    format!("{}@{}", deploy.checkout, deploy.revision)
}

impl Match {
    fn of(deploy: &DeploySource, checkout: &str, revision: &str) -> Self {
        let is_commit = |text: &str| !text.is_empty() && !text.ends_with("-dirty");
        // The length of an abbreviation depends on the clone.
        let is_same =
            revision.starts_with(&deploy.revision) || deploy.revision.starts_with(revision);

        if checkout == checkout_of_choice(deploy) {
            Self::Choice
        } else if is_commit(revision) && is_commit(&deploy.revision) && is_same {
            Self::Commit
        } else if !checkout.is_empty() && checkout == deploy.checkout {
            Self::Checkout
        } else {
            Self::None
        }
    }
}

/// Returns why a deploy must not use what a name means now.
pub(super) fn refusal(
    state: &State,
    view: &View<'_>,
    name: &str,
    deploy: &DeploySource,
) -> Option<String> {
    let project = view.project;
    let chosen = view.meaning().candidate()?;
    let reference = chosen.reference();
    let recent: Vec<_> = view
        .tags
        .iter()
        .filter(|tag| tag.project == project || tag.effect(state, view.base) != Effect::StaysApart)
        .flat_map(|tag| recent_builds(state, tag.project, tag.image))
        .collect();

    // Several pipelines may have built the chosen image.
    let earlier = recent.iter().filter(|build| build.reference == reference);
    let chosen_match = earlier
        .map(|build| Match::of(deploy, &build.checkout, &build.revision))
        .chain(chosen.builds.values().map(|b| Match::of(deploy, &b.checkout, &b.revision)))
        .max()?;
    let is_overtaken = recent.iter().any(|build| {
        Match::of(deploy, &build.checkout, &build.revision).min(Match::Commit) > chosen_match
            && !is_released(state, project, &build.reference)
    });
    if !is_overtaken {
        return None;
    }

    let tag = view.tags.iter().find(|tag| tag.image == chosen)?;
    let builder = tag.project;
    let commit = match tag.build.revision.as_str() {
        "" => String::new(),
        revision => format!(", of commit {revision},"),
    };
    Some(format!(
        "another build of image {name}{commit} has replaced the one from these files, which \
         project {project} has not deployed\nhint: build again, or deploy with --images-from \
         {builder} to take the other build\nhint: compose up --build is safe from other builds, \
         and so is a tag for each commit"
    ))
}
