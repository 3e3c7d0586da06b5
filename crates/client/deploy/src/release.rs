//! Deploys a plan as a release, which the cluster carries out. See `design/releases.md`.

mod data_notes;
mod follow;
mod lease;
mod lines;
mod renames;
mod revision;
mod settings;
mod unanswered;

use manager_client::client::{Client, call, retry_on_conflict};
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::resolve::Named;
use manager_client::wait::WaitArgs;
use releases::is_same;
use types::git::PAUSED_NOTE;
use types::release::RELEASE_BYTES_MAX;
use wire::api::update_status::UpdateState;
use wire::api::{Service, ServiceSpec};
use wire::encoded_bytes;
use wire::swarm::v1::{
    self as pb, ListReleasesRequest, Release, ReleaseServiceState, ReleaseState,
};

pub use self::follow::follow;
pub use self::lease::{Lease, with_lease};
pub use self::lines::Line;
pub(crate) use self::revision::source_of;
pub use self::revision::{checkout_of, checkout_of_choice, of as revision_of, tracked_files};
use crate::apply::needs_login;
use crate::consent::OnHarm;
use crate::plan::{Action, Plan, container};
use crate::preserve::normalized;
use crate::remove;

/// Returns the releases of a stack, newest first.
///
/// # Errors
/// If the request fails.
pub async fn list(client: &Client, stack: &str) -> Result<Vec<Release>> {
    Ok(list_with_settings(client, stack).await?.releases)
}

pub(crate) async fn list_with_settings(
    client: &Client,
    stack: &str,
) -> Result<pb::ListReleasesResponse> {
    let request = ListReleasesRequest { stack: stack.to_owned() };
    call("list the releases", client.releases().list(request)).await
}

/// Returns the login name for the history. The cluster prefers the name of the caller's user.
pub fn local_user() -> String {
    let names = ["SUDO_USER", "USER", "LOGNAME"].into_iter();
    let mut names = names.filter_map(|name| std::env::var(name).ok());

    // Containers and services often set none of them. The audit log has the same form.
    names.find(|name| !name.is_empty()).unwrap_or_else(|| format!("uid:{}", nix::unistd::getuid()))
}

/// What a deploy does with one of its services.
struct Step {
    name: String,
    action: Action,
    spec: ServiceSpec,
    /// The deployed service, unless it is new or gets another mode.
    before: Option<Service>,
}

impl Step {
    fn is_sent(&self) -> bool {
        let refreshes = |before| needs_login(before, &self.spec);
        self.action != Action::Keep || self.before.as_ref().is_some_and(refreshes)
    }

    /// Returns whether it is more than a new run of a job, a restart or a new login.
    fn is_change(&self) -> bool {
        let Some(before) = &self.before else {
            return true;
        };
        let old = before.spec.as_ref().and_then(normalized);
        let specs = old.zip(normalized(&self.spec));
        let is_over = before.update_status.as_ref().is_none_or(|update| {
            [UpdateState::Completed, UpdateState::RollbackCompleted].contains(&update.state())
        });
        let is_equal = specs.is_some_and(|(old, new)| is_same(&old, &new));
        self.action != Action::Keep && !(is_over && is_equal)
    }

    fn line(&self) -> Line {
        let done = match self.action {
            Action::Create => "created",
            Action::Update => "updated",
            Action::Keep => "unchanged",
        };
        Line {
            service: self.name.clone(),
            text: format!("{done} service {}", self.name),
            is_change: self.is_sent(),
        }
    }
}

impl Plan {
    /// Lets the plan change services only through a release, which the leader can hold back and
    /// never carries out twice. Without a change, no job runs again. This is for a Git source,
    /// whose project has the digest `rendered`.
    pub fn require_release(&mut self, rendered: String) {
        self.rendered = Some(rendered);
    }

    /// Starts a release and waits as `wait` specifies. Returns its number, or `None` if the
    /// services must be sent one by one instead.
    pub(crate) async fn release(&self, client: &Client, wait: &WaitArgs) -> Result<Option<u64>> {
        let start = async || self.start(client, wait).await;
        let Some((release, steps)) = retry_on_conflict(start).await? else {
            return Ok(None);
        };
        if release.notes.iter().any(|note| note == PAUSED_NOTE) {
            out::note(&format!("warning: {PAUSED_NOTE}"));
        }

        let pruned = self.removed_orphans();
        let removals =
            pruned.map(|name| Line { service: name.clone(), text: name.clone(), is_change: true });
        let lines = removals.chain(steps.iter().map(Step::line)).collect();
        let number = release.number;
        follow(client, release, lines, wait).await?;
        Ok(Some(number))
    }

    async fn start(
        &self,
        client: &Client,
        wait: &WaitArgs,
    ) -> Result<Option<(Release, Vec<Step>)>> {
        let pb::ListReleasesResponse { releases: history, settings_checksum, .. } =
            list_with_settings(client, &self.stack.name).await?;
        let steps = self.steps(client).await?;
        let remove: Vec<_> = self.removed_orphans().cloned().collect();

        let is_settled = history.first().is_none_or(|newest| {
            [ReleaseState::Deployed, ReleaseState::RolledBack].contains(&newest.state())
        });
        let has_changes =
            self.options.force || !remove.is_empty() || steps.iter().any(Step::is_change);
        if is_settled && !has_changes && !settings::differ(&self.stack, &steps, settings_checksum) {
            return Ok(None);
        }

        if let Some(why) = self.obstacle(&steps) {
            if self.rendered.is_some() {
                return Err(CliError::Failed(format!(
                    "this deploy cannot be a release, because {why}\nhint: deploy it by hand"
                )));
            }
            warn_of_obstacle(&why);
            return Ok(None);
        }

        for step in &steps {
            warn_of_failed_image(step, &history);
            self.name_image_volumes(client, &step.name, &step.spec).await?;
        }

        let mut request = pb::StartReleaseRequest {
            stack: self.stack.name.clone(),
            after: history.first().map_or(0, |newest| newest.number),
            revision: revision::of(&self.stack.dir),
            commit: revision::commit_of(&self.stack.dir),
            local_user: local_user(),
            rendered: self.rendered.clone().unwrap_or_default(),
            remove,
            accepts_harms: self.options.on_harm == OnHarm::Accept,
            accepted_harms: self.harms.all(),
            client_harms: self.harms.of_client.clone(),
            images: Some(pb::ReleaseImages { staged: self.built.staged() }),
            policy: Some(pb::ReleasePolicy {
                rolls_back: self.options.rolls_back,
                waits_for_health: !wait.detach,
                crash_loop_grace_secs: wait.timeout.map_or(0, |timeout| timeout.as_secs() + 1),
            }),
            ..<_>::default()
        };
        for (step, service) in steps.iter().zip(&self.stack.services) {
            if step.is_sent() {
                request.services.push(pb::ServiceToRelease {
                    spec: Some(step.spec.clone()),
                    keeps_failure: service.keeps_failure,
                })
            } else {
                request.unchanged.push(step.name.clone())
            }
        }

        let attempt = format!("deploy the {}", crate::noun::noun());
        let send = || async { call(&attempt, client.releases().start(request.clone())).await };
        let release = unanswered::start(&request, wait.timeout, send).await?;
        Ok(Some((release, steps)))
    }

    /// Says in a dry run if the deploy would get no release.
    ///
    /// # Errors
    /// If the services cannot be listed.
    pub async fn preview_release(&self, client: &Client) -> Result<()> {
        // A plan that has checked the files alone knows no services, and has no cluster to ask.
        if self.services.is_empty() {
            return Ok(());
        }

        let steps = self.steps(client).await?;
        if steps.iter().any(Step::is_change)
            && let Some(why) = self.obstacle(&steps)
        {
            warn_of_obstacle(&why);
        }
        Ok(())
    }

    /// Decides on each service as it is now. Another deploy may have ended since the plan was made.
    async fn steps(&self, client: &Client) -> Result<Vec<Step>> {
        let deployed = remove::services(client, Some(&self.stack.name)).await?;
        let mut steps = Vec::new();
        for (at, compose::Service { name, .. }) in self.stack.services.iter().enumerate() {
            let is_replaced = self.replaced.iter().any(|service| service.name() == name);
            let current = deployed.iter().find(|service| service.name() == name);
            let before = current.or(self.services.get(name)).filter(|_| !is_replaced);
            let (action, spec) = self.decide(Some(client), at, before).await?;
            steps.push(Step { name: name.clone(), action, spec, before: before.cloned() });
        }
        Ok(steps)
    }

    /// Returns why the deploy cannot be a release.
    fn obstacle(&self, steps: &[Step]) -> Option<String> {
        // The volumes must get their names right before the update, and the old spec would not
        // mount them afterwards.
        let mut changed = steps.iter().filter(|step| step.action != Action::Keep);
        if let Some(step) = changed.find(|step| self.adopts_volumes(&step.name, &step.spec)) {
            let name = &step.name;
            return Some(format!("the volumes of service {name} get names first"));
        }
        let sent = steps.iter().filter(|step| step.is_sent());
        let deployed = self.services.values().chain(&self.replaced);
        let specs = (sent.map(|step| &step.spec)).chain(deployed.flat_map(|s| &s.spec));
        let bytes: usize = specs.filter_map(normalized).map(|s| encoded_bytes(&s)).sum();
        // The cluster adds logins, and may restore other specs than the current ones.
        (bytes > RELEASE_BYTES_MAX * 3 / 4).then(|| "its specs are too large".to_owned())
    }
}

fn warn_of_obstacle(why: &str) {
    out::note(&format!(
        "warning: this deploy is not recorded as a release, and is not rolled back if it fails: \
         {why}"
    ));
}

/// Warns if a service gets an image again that the stack has been rolled back from.
fn warn_of_failed_image(step: &Step, history: &[Release]) {
    let image = |spec| container(spec).map_or("", |container| container.image.as_str());
    let new = image(&step.spec);
    let before = step.before.as_ref().and_then(|before| before.spec.as_ref());
    if before.is_some_and(|before| image(before) == new) {
        return;
    }

    let deployed_image = |release: &&Release| {
        release.services.iter().any(|service| {
            service.name == step.name
                && service.image == new
                && service.state() != ReleaseServiceState::Waiting
        })
    };
    let Some(last) = history.iter().find(deployed_image) else {
        return;
    };

    let number = last.number;
    let reverts_it =
        |later: &Release| later.number > number && (1..number).contains(&later.rollback_to);
    if last.state() == ReleaseState::RolledBack || history.iter().any(reverts_it) {
        out::note(&format!(
            "warning: service {} gets image {new} again, which it had in release {number}; that \
             release was rolled back",
            step.name
        ));
    }
}
