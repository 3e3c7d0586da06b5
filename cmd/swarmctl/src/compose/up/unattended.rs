//! What `compose up` does differently for a Git source, whose deploys nobody watches.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::OnceLock;

use compose::{Host, Project, Pull, Service, Stack};
use deploy::builds::Built;
use deploy_plan::Plan;
use image_archive::Hasher;
use manager_client::pin;
use tonic::Code;
use types::git::{HELD_REFUSAL, Hold, Outcome};

use super::build_sections;
use super::changed_files::ChangedFiles;
use crate::client::Client;
use crate::compose::node_build::{NodeBuilds, Stop};
use crate::error::{CliError, Result};
use crate::out;
use crate::resolve::Named;
use crate::spec::build::container_mut;

/// The orders and the findings of one such deploy.
#[derive(Debug, Default)]
pub(crate) struct Unattended {
    /// The digest of a rendered project that needs no deploy.
    applied: String,
    pub(super) accepts_unset: bool,
    rendered: OnceLock<String>,
    changed_files: OnceLock<ChangedFiles>,
    node_builds: OnceLock<NodeBuilds>,
    /// The services whose `build` section differs from the one that they were deployed with.
    changed_sections: OnceLock<Vec<String>>,
    /// Why a check has ended the deploy.
    stopped: OnceLock<Outcome>,
}

impl Unattended {
    pub(crate) fn new(applied: String, accepts_unset: bool) -> Self {
        Self { applied, accepts_unset, ..Self::default() }
    }

    /// Returns the outcome for the result of the command.
    pub(crate) fn outcome(&self, result: Result<()>) -> Outcome {
        let Err(error) = result else {
            return Outcome::Done(self.rendered());
        };
        if let Some(outcome) = self.stopped.get() {
            return outcome.clone();
        }

        let text = error.to_string();
        if let Some((_, losses)) = text.split_once(&format!("{HELD_REFUSAL}: ")) {
            return Outcome::Held(Hold::Losses, losses.to_owned());
        }
        // This deploy has no timeout, so only an outage ends a wait early.
        let is_outage = error.is_transient() || matches!(error, CliError::NotConverged(_));
        if is_outage { Outcome::Waiting(text) } else { Outcome::Failed(text) }
    }

    pub(super) fn rendered(&self) -> String {
        self.rendered.get().cloned().unwrap_or_default()
    }

    pub(crate) fn stop(&self, outcome: Outcome) -> Result<()> {
        self.stopped.get_or_init(|| outcome);
        Err(CliError::Ended(1))
    }

    /// Ends the deploy of a project that is empty or incomplete, or that has been applied before.
    pub(super) fn check_project(&self, project: &Project, host: &Host) -> Result<()> {
        // Every service of the stack would be removed.
        if project.services().next().is_none() {
            return Err(CliError::Failed("the files have no services".to_owned()));
        }
        if !project.unset.is_empty() && !self.accepts_unset {
            let why = format!("no value and no default: {}", project.unset.join(", "));
            return self.stop(Outcome::Held(Hold::Variables, why));
        }

        // The deploy itself reports why a project has no digest.
        let Ok(stack) = Stack::of(project, host) else {
            return Ok(());
        };
        let builds = self.node_builds(&stack, host)?;
        let rendered =
            self.rendered.get_or_init(|| digest(project, &stack, builds).unwrap_or_default());
        let changed = self.changed_files.get_or_init(|| ChangedFiles::find(project, &stack, host));
        if !rendered.is_empty() && *rendered == self.applied && changed.is_empty() {
            out::note("the commit changes nothing in the project");
            return self.stop(Outcome::Repeated);
        }
        Ok(())
    }

    fn node_builds(&self, stack: &Stack, host: &Host) -> Result<&NodeBuilds> {
        match self.node_builds.get() {
            Some(builds) => Ok(builds),
            None => NodeBuilds::of(stack, host).map(|new| self.node_builds.get_or_init(|| new)),
        }
    }

    /// Finds what the source builds, or else which `build` sections have changed.
    pub(super) async fn read_builds(
        &self,
        client: &Client,
        stack: &mut Stack,
        host: &Host,
    ) -> Result<()> {
        if host.builds_on_node() {
            return self.node_builds(stack, host).map(drop);
        }

        let deployed = deploy::services(client, Some(&stack.name)).await?;
        let commit = std::env::var("GIT_COMMIT").unwrap_or_default();
        self.changed_sections.get_or_init(|| build_sections::mark(stack, &deployed, &commit));
        Ok(())
    }

    /// Returns the images that the build node of the source makes.
    pub(super) fn built_images(&self) -> BTreeSet<String> {
        self.node_builds.get().map_or_default(NodeBuilds::images)
    }

    /// Has the build node make the images that the commit changes.
    pub(super) async fn build(
        &self,
        client: &Client,
        stack: &Stack,
        pulls: bool,
        built: &mut Built,
    ) -> Result<()> {
        let Some(builds) = self.node_builds.get() else { return Ok(()) };
        match builds.build(client, stack, pulls, built).await {
            Ok(()) => Ok(()),
            Err(Stop::Failed(error)) => Err(error),
            Err(Stop::Waiting(why)) => self.stop(Outcome::Waiting(why)),
        }
    }

    /// Says in a dry run what [`Self::build`] would do.
    pub(super) async fn preview_builds(&self, client: &Client, stack: &Stack) -> Result<()> {
        let Some(builds) = self.node_builds.get() else { return Ok(()) };
        builds.preview(client, stack).await
    }

    /// Holds a commit with a change that the plan would leave out.
    pub(super) async fn check_plan(&self, client: &Client, plan: &Plan) -> Result<()> {
        match self.left_out_by(client, plan).await? {
            Some(why) => self.stop(Outcome::Held(Hold::Unapplied, why)),
            None => Ok(()),
        }
    }

    /// Holds a commit with harms that nobody has accepted. The leader does so too, but only after
    /// the edited files have been sent, and only if there is a release.
    pub(super) fn hold_for_harms(&self, plan: &Plan) -> Result<()> {
        let harms = plan.harms.all();
        if harms.is_empty() || self.accepts_unset {
            return Ok(());
        }
        self.stop(Outcome::Held(Hold::Losses, harms.join("; ")))
    }

    /// Says in a dry run what [`Self::check_plan`] would do.
    pub(super) async fn warn_of_hold(&self, client: &Client, plan: &Plan) -> Result<()> {
        if let Some(why) = self.left_out_by(client, plan).await? {
            out::note_with_hints(&format!("warning: the commit would be held: {why}"));
        }
        Ok(())
    }

    async fn left_out_by(&self, client: &Client, plan: &Plan) -> Result<Option<String>> {
        match self.changed_files.get() {
            Some(changed) => {
                let sections = self.changed_sections.get().map_or(&[][..], Vec::as_slice);
                changed.with_sections(sections).left_out_by(client, plan).await
            }
            None => Ok(None),
        }
    }

    /// Ends the deploy until every new image exists. A pipeline may still be building it.
    pub(super) async fn check_images(
        &self,
        client: &Client,
        stack: &Stack,
        with_login: bool,
    ) -> Result<()> {
        let mut deployed = deploy::services(client, Some(&stack.name)).await?;
        for service in &stack.services {
            if self.node_builds.get().is_some_and(|builds| builds.has(&service.image)) {
                continue;
            }
            require_image_key(service)?;
            let image = service.image.as_str();
            let current = deployed.iter_mut().find(|other| other.name() == service.name);
            let task = current.and_then(|current| current.spec.as_mut()?.task.as_mut());
            let before = task.and_then(|task| container_mut(task).ok());
            let is_running = before.is_some_and(|before| {
                before.image == image || pin::is_pinned(&before.image, image)
            });

            if is_running
                || service.pull == Some(Pull::Never)
                || pin::stored(client, &stack.name, image).await?.is_some()
            {
                continue;
            }
            if let Err(why) = pin::in_registry(client, image, with_login).await {
                return self.stop(Outcome::Waiting(format!(
                    "{why}\nhint: push the image; one that only the nodes have needs pull_policy: \
                     never"
                )));
            }
        }
        Ok(())
    }
}

/// Returns whether the leader wants a preview held that lacks a variable of production.
pub(crate) fn holds_lacking() -> bool {
    std::env::var_os("SWARMCTL_GIT_HOLDS_LACKING").is_some()
}

/// Has a Git source try a preview again that the leader has refused for a cause outside the commit,
/// such as a missing login or backup. Returns the error.
pub(crate) fn wait_for_repair(unattended: Option<&Unattended>, error: CliError) -> CliError {
    if let Some(unattended) = unattended
        && matches!(error, CliError::Call { code: Code::FailedPrecondition, .. })
    {
        unattended.stopped.get_or_init(|| Outcome::Waiting(error.to_string()));
    }
    error
}

/// Has a Git source hold a preview whose files have failed on one that it cannot read. Returns the
/// error.
pub(crate) fn hold_if_unreadable(
    unattended: Option<&Unattended>,
    host: &Host,
    error: CliError,
) -> CliError {
    if let Some(unattended) = unattended
        && host.has_unreadable_file()
    {
        unattended.stopped.get_or_init(|| Outcome::Held(Hold::Files, error.to_string()));
    }
    error
}

/// An image with a generated name would be that of an earlier commit.
fn require_image_key(service: &Service) -> Result<()> {
    if service.build.as_ref().is_none_or(|build| build.has_image) {
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "service {} has build but no image, and the source has no build node\nhint: an admin can \
         name one with --build-on; or let a pipeline push an image for each commit, and use \
         ${{GIT_COMMIT}} as its tag in the file",
        service.name
    )))
}

/// Identifies everything that the files ask for. It does not depend on what is deployed, nor on
/// how a file was encrypted.
fn digest(project: &Project, stack: &Stack, builds: &NodeBuilds) -> Option<String> {
    let mut described = project.rendered().to_string() + &builds.contents();
    for service in &stack.services {
        write!(described, "{:?}", service.spec).ok()?;
    }
    for file in &stack.files {
        write!(described, "{} {}", file.name, Hasher::digest(&file.data).hex()).ok()?;
    }

    let mut hasher = Hasher::default();
    hasher.update(described.as_bytes());
    // The other volumes get the project's files only when they are created.
    for seed in stack.seeds.iter().filter(|seed| seed.is_copy) {
        hasher = seed.pack(hasher, false).ok()?;
    }
    Some(hasher.finish().hex())
}
