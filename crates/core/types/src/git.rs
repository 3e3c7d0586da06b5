//! Git sources: the repositories from which the leader deploys stacks. See `design/git.md`.

mod build_node;
mod commit;
mod forge;
mod queue;
mod report;
mod url;

use std::collections::BTreeMap;
use std::time::Duration;

pub use self::build_node::{BuildLimits, BuildNode};
pub use self::commit::CommitSummary;
pub use self::forge::{CommitStatus, Forge, ForgeKind, StatusEndpoint, StatusState, Statuses};
pub use self::queue::{Branch, BranchQueue, BranchState};
pub use self::report::{Outcome, ReportLine};
pub use self::url::{Server, server_of};
use crate::id::GitSourceId;
use crate::meta::{Annotations, Meta};
use crate::secret::SecretBytes;
use crate::time::Timestamp;

/// The beginning of the name of a source's user. No other user's name may have a colon.
pub const USER_PREFIX: &str = "git:";

/// The beginning of the refusal of a release that a person must accept.
pub const HELD_REFUSAL: &str = "the commit needs to be accepted";

/// The warning about a release by hand, which its stack's source must not undo.
pub const PAUSED_NOTE: &str = "the Git source of the stack is now paused";

/// How often a repository is checked, unless its source says otherwise.
pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(60);

/// Returns the name of the user as whom the source of a stack deploys.
pub fn user_name(stack: &str) -> String {
    format!("{USER_PREFIX}{stack}")
}

/// Abbreviates the hash of a commit.
pub fn short(commit: &str) -> &str {
    commit.get(..7).unwrap_or(commit)
}

/// A branch of a repository, and what has been deployed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitSource {
    /// ID.
    pub id: GitSourceId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The name of the stack.
    pub annotations: Annotations,
    /// What is deployed.
    pub settings: Settings,
    /// Where it builds its images, if it builds them.
    pub builder: Option<BuildNode>,
    /// Whether it deploys as an admin, and not as a deployer of the stack.
    pub is_admin: bool,
    /// Its credentials.
    pub keys: Keys,
    /// What has happened so far.
    pub progress: Progress,
}

/// What a source deploys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The repository. It has no password.
    pub url: String,
    /// The branch.
    pub branch: String,
    /// The directory in which the deploy runs; empty for the root of the repository.
    pub path: String,
    /// The compose files; empty for the usual ones.
    pub files: Vec<String>,
    /// The enabled profiles.
    pub profiles: Vec<String>,
    /// The files that are read instead of `.env`.
    pub env_files: Vec<String>,
    /// The patterns of the branches that get previews.
    pub preview_branches: Vec<String>,
    /// The time between two checks.
    pub interval: Duration,
    /// The certificates of the server's CA in PEM; empty for the system's.
    pub ca_certificates: String,
}

/// The credentials of a source. The leader generates the key pairs before its first check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keys {
    /// The key for SSH.
    pub ssh: KeyPair,
    /// The host keys of the SSH server, as lines of `known_hosts`.
    pub known_hosts: String,
    /// Their fingerprints, one on each line.
    pub fingerprints: String,
    /// The password for HTTPS.
    pub token: SecretBytes,
    /// The forge that is sent commit statuses, with its token.
    pub forge: Option<Forge>,
    /// Logins for registries, as Docker's `config.json`.
    pub registry_logins: SecretBytes,
    /// The age key that decrypts the files of the branch.
    pub age: KeyPair,
    /// The age key that decrypts the files of previews.
    pub preview_age: KeyPair,
}

/// A key, in the text form of the program that has generated it. Empty until then.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPair {
    /// The private key.
    pub private: SecretBytes,
    /// The public key.
    pub public: String,
}

/// What a source has seen and done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Why the source is paused; empty if it is not.
    pub paused: String,
    /// The number of the newest request for a sync.
    pub sync_request: u64,
    /// The number of a sync that is still to take newer images; 0 if there is none.
    pub pull_request: u64,
    /// The number of the newest request for a dry run. Both kinds share one sequence.
    pub dry_run_request: u64,
    /// The commit that the branch had at the last check that succeeded.
    pub newest_commit: String,
    /// Why the last check has failed, if it has.
    pub outage: Option<Outage>,
    /// What the forge has not been told yet.
    pub statuses: Statuses,
    /// The newest commit that was deployed successfully.
    pub deployed_commit: String,
    /// The release that has deployed its services; 0 if there is none.
    pub deployed_release: u64,
    /// The digest of the rendered project that was last applied, successfully or not.
    pub rendered: String,
    /// The release that has applied it; 0 if it needed none.
    pub rendered_release: u64,
    /// The last attempt to deploy the branch.
    pub attempt: Option<Attempt>,
    /// The last dry run.
    pub dry_run: Option<Attempt>,
    /// The last attempt for each branch that has a preview.
    pub previews: BTreeMap<String, Attempt>,
    /// The branches that have a preview, or could get one.
    pub queue: BranchQueue,
}

impl Progress {
    /// Returns the number of the newest request of either kind.
    pub fn newest_request(&self) -> u64 {
        self.sync_request.max(self.dry_run_request)
    }

    /// Returns whether an attempt is held for a cause, or a person has accepted it.
    pub fn has_hold(&self, hold: Hold) -> bool {
        let mut attempts = self.attempt.iter().chain(&self.dry_run).chain(self.previews.values());
        attempts.any(|attempt| [attempt.state.hold(), attempt.accepted].contains(&Some(hold)))
    }

    /// Returns whether an attempt has the summary of its commit.
    pub fn has_commit_summary(&self) -> bool {
        let mut attempts = self.attempt.iter().chain(&self.dry_run).chain(self.previews.values());
        attempts.any(|attempt| !attempt.summary.is_empty())
    }

    /// Forgets what has been tried, so that the newest commit is deployed again.
    pub fn forget_attempt(&mut self) {
        self.attempt = None;
        self.rendered.clear();
        self.rendered_release = 0;
    }

    /// Pauses the source because the stack may no longer be what the source has deployed.
    pub fn lose_track(&mut self, why: &str) {
        why.clone_into(&mut self.paused);
        self.forget_attempt();
        self.deployed_commit.clear();
        self.deployed_release = 0;
    }
}

/// A series of checks that have failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// When the first one failed.
    pub since: Timestamp,
    /// Why the last one failed.
    pub error: String,
    /// The newest request at that time.
    pub request: u64,
}

/// One run of the deploy for a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The full hash of the commit.
    pub commit: String,
    /// Its subject and author, once it has been fetched.
    pub summary: CommitSummary,
    /// Identifies the project's variables when it began.
    pub variables: u64,
    /// The newest request of its kind when it began.
    pub request: u64,
    /// Whether a request has caused it. It then also applies a project that was applied before.
    pub is_requested: bool,
    /// Its progress or outcome.
    pub state: AttemptState,
    /// What a person has accepted for this commit and these variables.
    pub accepted: Option<Hold>,
    /// The release whose outcome is that of the attempt; 0 if there is none.
    pub release: u64,
    /// When the first of the attempts began that this one repeats.
    pub since: Timestamp,
    /// When it ended; zero until then.
    pub finished_at: Timestamp,
    /// Why it has failed, is held or waits.
    pub message: String,
    /// The end of what the deploy has printed.
    pub output: String,
}

/// The progress or outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptState {
    /// It has not started a release. If its leader is lost, the next one repeats it.
    Running,
    /// Its release is under way, and does not depend on any leader.
    Deploying,
    /// The stack is as the commit says.
    Deployed,
    /// It has failed, and is not repeated.
    Failed,
    /// It has changed nothing, and needs a person.
    Held(Hold),
    /// It has changed nothing, and is repeated, as when an image is missing.
    Waiting,
}

impl AttemptState {
    /// All states.
    pub const ALL: [Self; 9] = [
        Self::Running,
        Self::Deploying,
        Self::Deployed,
        Self::Failed,
        Self::Held(Hold::Files),
        Self::Held(Hold::Variables),
        Self::Held(Hold::Unapplied),
        Self::Held(Hold::Losses),
        Self::Waiting,
    ];

    /// Returns the name that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Deploying => "deploying",
            Self::Deployed => "deployed",
            Self::Failed => "failed",
            Self::Held(_) => "held",
            Self::Waiting => "waiting",
        }
    }

    /// Returns why the commit is held, if it is.
    pub fn hold(self) -> Option<Hold> {
        match self {
            Self::Held(hold) => Some(hold),
            _ => None,
        }
    }

    /// Returns whether the outcome is known.
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Running | Self::Deploying)
    }
}

/// Why a commit needs a person, in the order of the checks. Accepting one includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// It is that of a preview, which cannot read one of its files. Nobody can accept that.
    Files,
    /// It uses a variable that has no value and no default.
    Variables,
    /// It changes files that a deploy does not apply, such as those that an image is built from.
    Unapplied,
    /// It would leave data behind, remove a protection or a login, or downgrade an image.
    Losses,
}

impl Hold {
    /// All causes.
    pub const ALL: [Self; 4] = [Self::Files, Self::Variables, Self::Unapplied, Self::Losses];

    /// Returns the name in records and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Variables => "variables",
            Self::Unapplied => "unapplied",
            Self::Losses => "losses",
        }
    }
}
