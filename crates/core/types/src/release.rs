//! Releases: the numbered deploys of a stack. See `design/releases.md`.

use std::sync::Arc;
use std::time::Duration;

use crate::git::CommitSummary;
use crate::id::ReleaseId;
use crate::meta::{Annotations, Meta};
use crate::project_settings::ProjectSettings;
use crate::service::ServiceSpec;
use crate::time::Timestamp;

/// The number of releases that are kept for each stack, besides the newest one that succeeded.
pub const RELEASES_KEPT: usize = 10;

/// Label of a secret or config that is named `NAME.vN`: the name `NAME` of its first version.
pub const VERSION_LABEL: &str = "swarmctl.version-of";

/// Label of a secret or config that holds a file which a service binds from its project.
pub const PROJECT_FILE_LABEL: &str = "swarmctl.project-file";

/// The maximum encoded size of a release's specs, including those that its rollback would restore.
/// The release and the services that it changes must fit into one transaction.
pub const RELEASE_BYTES_MAX: usize = 384 << 10;

/// One deploy of a stack, with the specs of all its services.
#[derive(Debug, Clone, PartialEq)]
pub struct Release {
    /// ID.
    pub id: ReleaseId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The name of the stack.
    pub annotations: Annotations,
    /// Its number within the stack, from 1.
    pub number: u64,
    /// Who started it.
    pub user: String,
    /// Whether a deployer started it. All its changes are then authorized as that deployer's.
    pub is_confined: bool,
    /// The git revision of the project, if it has one.
    pub revision: String,
    /// The subject and the author of that revision.
    pub commit: CommitSummary,
    /// What started it.
    pub origin: Origin,
    /// How it is carried out.
    pub policy: Policy,
    /// The settings of the project; `None` if the stored record lacks them.
    pub settings: Option<ProjectSettings>,
    /// Its progress or outcome.
    pub state: ReleaseState,
    /// Why it was interrupted, or why it was not rolled back. It quotes nothing but names.
    pub message: String,
    /// When it ended; zero until then.
    pub finished_at: Timestamp,
    /// The services of the stack.
    pub members: Vec<Member>,
    /// What the admission check has said about it and its rollback, as sentences.
    pub consequences: Vec<String>,
}

impl Release {
    /// Returns the name of the stack.
    pub fn stack(&self) -> &str {
        &self.annotations.name
    }

    /// Returns whether the leader is still carrying it out.
    pub fn is_active(&self) -> bool {
        matches!(self.state, ReleaseState::Deploying | ReleaseState::RollingBack)
    }

    /// Returns the service with this name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// Returns all specs that it may still deploy or restore.
    pub fn specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        let members = self.members.iter();
        members.flat_map(|member| member.spec.iter().chain(&member.before))
    }
}

/// What started a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// `compose up` or `stack deploy`.
    Deploy,
    /// A rollback to the release with this number.
    Rollback(u64),
    /// Nothing: it holds the services that the stack had before its first recorded deploy.
    Baseline,
}

/// How a release is carried out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy {
    /// Whether a failure undoes the release.
    pub rolls_back: bool,
    /// Whether a service waits for the changed services that it needs to be healthy.
    pub waits_for_health: bool,
    /// For how long tasks that keep exiting do not fail the release.
    pub crash_loop_grace: Duration,
}

/// The progress or outcome of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseState {
    /// Its services are being changed.
    Deploying,
    /// It has failed, and is being undone.
    RollingBack,
    /// All its services have converged.
    Deployed,
    /// It has failed, and was not rolled back, or not completely.
    Failed,
    /// It has failed, and was undone.
    RolledBack,
    /// A newer release or another change ended it.
    Interrupted,
}

/// A service of a release.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// The name of the service.
    pub name: String,
    /// Its spec in this release; `None` if the release removes it.
    pub spec: Option<Arc<ServiceSpec>>,
    /// What an automatic rollback restores; `None` for a new service, and once the release ends.
    pub before: Option<Arc<ServiceSpec>>,
    /// What the release does with it.
    pub action: MemberAction,
    /// How far that is.
    pub state: MemberState,
    /// Why it failed, or why it could not be rolled back.
    pub error: String,
    /// Whether the stack's deployers could read the spec when it was recorded.
    pub is_owned: bool,
    /// Whether a failure of this service leaves the release as it is.
    pub keeps_failure: bool,
    /// Whether its tasks run to completion after each change, as those of a migration do.
    pub runs_once: bool,
}

/// What a release does with a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberAction {
    /// Nothing.
    Keep,
    /// It creates the service.
    Create,
    /// It updates the service.
    Update,
    /// It removes the service.
    Remove,
}

/// How far the change of a service is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// There is no change.
    Unchanged,
    /// The change has not been made. After the end of the release, it never will be.
    Waiting,
    /// The change has been made, and the service has not converged yet.
    Deploying,
    /// The service has converged.
    Deployed,
    /// The service cannot converge, or the change was rejected.
    Failed,
    /// The earlier spec has been restored, and the service has not converged yet.
    RollingBack,
    /// The service is as it was before the release.
    RolledBack,
    /// The earlier spec was rejected, or does not converge.
    RollbackFailed,
    /// The rollback leaves it alone, because a new image has run on its data.
    KeptForData,
    /// The rollback leaves it alone, because a change would run it again.
    KeptJob,
}
