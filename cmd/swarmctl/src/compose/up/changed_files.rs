//! The changes of a commit that a deploy does not apply by itself: those of the files that an image
//! is built from, and those in writable directories, which are copied only once.
//!
//! They are found by comparing the commit with its *baseline*, the commit whose code runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use compose::{BuildInputs, Host, Project, Stack};
use deploy_plan::{Plan, Step};
use types::git::short;
use types::image::short_name;

use crate::client::Client;
use crate::error::Result;
use crate::resolve::Named;
use crate::service::update::image_of;

const SECTION_CAUSE: &str = "a build section has changed";

/// A service or a volume that needs more than a deploy.
#[derive(Debug, Clone)]
struct Edit {
    name: String,
    /// Says which file has changed.
    cause: String,
}

/// What a commit has changed since its baseline.
#[derive(Debug, Default, Clone)]
pub(super) struct ChangedFiles {
    has_baseline: bool,
    builds: Vec<Edit>,
    volumes: Vec<Edit>,
    /// For a preview: the name that each of its services has in its stack.
    originals: BTreeMap<String, String>,
}

impl ChangedFiles {
    /// Compares the checkout of a Git source with its baseline. Without one, nothing has changed.
    pub(super) fn find(project: &Project, stack: &Stack, host: &Host) -> Self {
        let mut changed =
            match variable("SWARMCTL_REPOSITORY").zip(variable("SWARMCTL_GIT_BASELINE")) {
                Some((root, baseline)) => Diff::of(root.into(), baseline).apply_to(project, stack),
                None => Self::default(),
            };
        // A source that builds applies these changes.
        if host.builds_on_node() {
            changed.builds.clear();
        }
        changed
    }

    /// Adds the services whose `build` section has changed in a way that no file shows.
    pub(super) fn with_sections(&self, services: &[String]) -> Self {
        let mut changed = self.clone();
        let is_new = |name: &&String| !self.builds.iter().any(|edit| edit.name == **name);
        if self.has_baseline {
            let edit = |name: &String| Edit { name: name.clone(), cause: SECTION_CAUSE.to_owned() };
            changed.builds.extend(services.iter().filter(is_new).map(edit));
        }
        changed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.builds.is_empty() && self.volumes.is_empty()
    }

    /// Returns the changes that a plan would leave out, followed by their remedies.
    pub(super) async fn left_out_by(&self, client: &Client, plan: &Plan) -> Result<Option<String>> {
        if self.is_empty() {
            return Ok(None);
        }
        let mut causes = Vec::new();
        let mut hints = BTreeSet::new();

        let deployed = deploy::services(client, None).await?;
        let commit = variable("GIT_COMMIT");
        for Edit { name, cause } in &self.builds {
            let step = plan.steps.iter().find(|step| step.name == *name);
            let Some(image) = step.map(Step::image) else { continue };
            if commit.as_ref().is_some_and(|commit| is_named_after(image, commit)) {
                continue;
            }

            // The stack may run an older digest of the tag than a new preview gets.
            let has_image = |other: &wire::api::Service| {
                let running = image_of(other.spec.as_ref());
                let is_original = self.originals.get(name).is_some_and(|o| o == other.name());
                (other.name() == name && running == image)
                    || (is_original && short_name(running) == short_name(image))
            };
            if deployed.iter().any(has_image) {
                causes.push(format!("{cause}, but service {name} would get no new image"));
                hints.insert(
                    "an admin can give the source a build node with --build-on; or let a pipeline \
                     push an image for each commit, and use ${GIT_COMMIT} as its tag in the file",
                );
            }
        }

        for Edit { name, cause } in &self.volumes {
            if let Some(source) = plan.sources.unsent.iter().find(|seed| seed.volume == *name) {
                let shown = &source.shown;
                causes.push(format!("{cause}, but {shown} is copied into its volume only once"));
                hints.insert(
                    "add :ro to the mount to deploy every edit, or send the files from a checkout \
                     with compose sync, and then sync the source again",
                );
            }
        }

        let text = hints.iter().fold(causes.join("; "), |text, hint| text + "\nhint: " + hint);
        Ok(Some(text).filter(|text| !text.is_empty()))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Whether an image is that of a commit. A service already has it after an attempt that has failed
/// without a rollback, or was interrupted, and neither moves the baseline.
fn is_named_after(image: &str, commit: &str) -> bool {
    short_name(image).contains(commit)
}

/// The difference between the checkout and its baseline.
struct Diff {
    root: PathBuf,
    baseline: String,
    /// The absolute paths of the files that differ, or `None` if the baseline was not fetched.
    paths: Option<Vec<PathBuf>>,
}

impl Diff {
    fn of(root: PathBuf, baseline: String) -> Self {
        let listed = git(&root, &["diff-tree", "-r", "-z", "--name-only", &baseline, "HEAD", "--"]);
        let paths = listed.map(|listed| {
            let names = listed.split(|byte| *byte == 0).filter(|name| !name.is_empty());
            names.map(|name| root.join(OsStr::from_bytes(name))).collect()
        });
        Self { root, baseline, paths }
    }

    fn apply_to(&self, project: &Project, stack: &Stack) -> ChangedFiles {
        // A context often contains the compose files, whose edits are deployed.
        let is_compose_file = |path: &Path| project.compose_files().iter().any(|file| file == path);
        let edited_sections = self.edited_build_sections(project);

        let builds = stack.services.iter().filter_map(|service| {
            let inputs = BuildInputs::of(service.build.as_ref()?);
            let cause = if edited_sections.contains(&service.name) {
                SECTION_CAUSE.to_owned()
            } else {
                self.cause(|path| !is_compose_file(path) && inputs.contains(path))?
            };
            Some(Edit { name: service.name.clone(), cause })
        });
        let volumes = stack.seeds.iter().filter(|seed| !seed.is_copy).filter_map(|seed| {
            let cause = self.cause(|path| !is_compose_file(path) && seed.contains(path))?;
            Some(Edit { name: seed.volume.clone(), cause })
        });
        ChangedFiles {
            has_baseline: true,
            builds: builds.collect(),
            volumes: volumes.collect(),
            originals: project.originals.clone(),
        }
    }

    /// Names the first changed file that matters. Any may have changed if the baseline is missing.
    fn cause(&self, matters: impl Fn(&Path) -> bool) -> Option<String> {
        let Some(paths) = &self.paths else {
            let baseline = short(&self.baseline);
            return Some(format!(
                "files may have changed since {baseline}, which cannot be fetched"
            ));
        };
        let path = paths.iter().find(|path| matters(path))?;
        Some(format!("{} has changed", path.strip_prefix(&self.root).ok()?.display()))
    }

    /// Returns the services whose `build` section was there before, and is now different.
    fn edited_build_sections(&self, project: &Project) -> BTreeSet<String> {
        let mut services = BTreeSet::new();
        for file in self.paths.iter().flatten().filter(|p| project.compose_files().contains(p)) {
            let name = file.strip_prefix(&self.root).unwrap_or(file).display();
            let sections_in = |commit: &str| {
                let text = git(&self.root, &["cat-file", "blob", &format!("{commit}:{name}")]);
                project.build_sections(&text::decode_lossy(&text.unwrap_or_default()))
            };

            let before = sections_in(&self.baseline);
            let mut edited = sections_in("HEAD");
            edited.retain(|service, new| before.get(service).is_some_and(|old| old != new));
            services.extend(edited.into_keys());
        }
        services
    }
}

fn git(root: &Path, args: &[&str]) -> Option<Vec<u8>> {
    let done =
        Command::new("git").args(args).current_dir(root).stdin(Stdio::null()).output().ok()?;
    done.status.success().then_some(done.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_an_image_says_that_it_is_of_a_commit() {
        let commit = "ab".repeat(32);
        let other = "cd".repeat(32);

        assert!(is_named_after(&format!("example.com/web:{commit}@sha256:{other}"), &commit));
        assert!(is_named_after(&format!("web:sha-{commit}"), &commit));
        assert!(!is_named_after(&format!("web:{other}@sha256:{commit}"), &commit));
        assert!(!is_named_after("web", &commit));
    }
}
