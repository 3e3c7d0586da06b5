//! Keeps calls from a cluster whose feature level is too low for them.
//!
//! A leader ignores the fields that it does not know, so only the client can refuse such a call.
//! [`Channel`] checks the level [`PREVIOUS`] for every call.
//!
//! The level never falls, so a channel asks only until one check has passed. It asks together with
//! its first read, which most commands begin with, so the check rarely adds a round trip.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rpc::Refusal;
use rpc::v1::cluster_client::ClusterClient;
use tokio::sync::OnceCell;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{BoxFuture, StdError};
use tower::Service;
use types::level::PREVIOUS;
use wire::swarm::v1::{StatusRequest, StatusResponse};

use crate::link::Link;
use crate::previous;
use crate::wait::Wait;

/// The methods that an upgrade needs, and those of a worker or a locked manager, which do not tell
/// the level.
const AT_ANY_LEVEL: [&str; 11] = [
    "/docker.swarmkit.v1.CA/GetUnlockKey",
    "/docker.swarmkit.v1.Control/GetCluster",
    "/docker.swarmkit.v1.Control/GetNode",
    "/docker.swarmkit.v1.Control/ListClusters",
    "/docker.swarmkit.v1.Control/ListNodes",
    "/swarm.v1.Cluster/Backup",
    "/swarm.v1.Cluster/Status",
    "/swarm.v1.Doctor/Examine",
    "/swarm.v1.Doctor/Survey",
    "/swarm.v1.Lock/Unlock",
    "/swarm.v1.Mirrors/List",
];

/// How the names of methods that only read begin. Any other method may change something.
const READING_VERBS: [&str; 3] = ["Get", "List", "Stream"];

/// How long a manager that has just started may take to load or migrate its state. Together with a
/// manager's own wait for a leader, this is shorter than the timeout of a call.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(4);

const STARTUP_POLL_PERIOD: Duration = Duration::from_millis(100);

/// The way to a manager. It refuses calls while the cluster is below the level [`PREVIOUS`].
#[derive(Clone)]
pub struct Channel {
    link: Link,
    /// Set once the level is known to be high enough.
    passed: Arc<OnceCell<()>>,
}

impl Channel {
    pub(crate) fn new(link: Link) -> Self {
        Self { link, passed: Arc::default() }
    }

    /// Returns a channel over the same link that refuses nothing.
    pub(crate) fn unchecked(self) -> Self {
        Self { passed: Arc::new(OnceCell::from(())), ..self }
    }

    /// Fails if the level is too low or unknown. A failure is not remembered, because a command
    /// that waits may outlast its cause.
    pub(crate) async fn check(&self) -> Result<(), Status> {
        let link = self.link.clone();
        self.passed.get_or_try_init(|| ask_until_settled(link)).await.copied()
    }

    async fn send(self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let path = request.uri().path();
        let is_open = self.passed.initialized() || AT_ANY_LEVEL.contains(&path);
        let only_reads = only_reads(path);
        let response = self.link.clone().send(request);

        if is_open {
            response.await
        } else if only_reads {
            let (checked, response) = tokio::join!(self.check(), response);
            checked?;
            response
        } else {
            self.check().await?;
            response.await
        }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}

fn only_reads(path: &str) -> bool {
    let method = path.rsplit('/').next().unwrap_or_default();
    READING_VERBS.iter().any(|verb| method.starts_with(verb))
}

/// Asks the manager for its status, which every role may read and which needs no quorum.
async fn ask_until_settled(link: Link) -> Result<(), Status> {
    let mut wait = Wait::begin().every(STARTUP_POLL_PERIOD).at_most(STARTUP_TIMEOUT);
    let mut cluster = ClusterClient::new(link);
    loop {
        let status = cluster.status(StatusRequest {}).await?.into_inner();
        if status.feature_level >= PREVIOUS {
            return Ok(());
        }
        if !may_be_starting(&status) || !wait.try_again().await {
            return Err(refusal(&status));
        }
    }
}

/// Returns whether the manager has no state yet, or may be about to migrate an older one.
fn may_be_starting(status: &StatusResponse) -> bool {
    status.feature_level == 0 || previous::is_upgraded(&status.version)
}

/// Explains a level that is too low, and names the step to take.
fn refusal(status: &StatusResponse) -> Status {
    if may_be_starting(status) && !status.has_quorum {
        return Refusal::NoQuorum.mark(Status::unavailable("the cluster has no leader"));
    }
    if status.feature_level == 0 {
        return Status::unavailable("this manager has not received the cluster state yet");
    }

    // A manager does not know the version of one that it has not reached.
    let peers = status.members.iter().map(|member| &member.version);
    let mut versions = peers.filter(|version| !version.is_empty()).chain([&status.version]);
    let hint = if versions.any(|version| !previous::is_supported(version)) {
        previous::upgrade_hint()
    } else {
        format!(
            "upgrade all nodes, or run `swarmctl cluster update --feature-level {PREVIOUS}`; \
             `swarmctl cluster status` shows what the level waits for"
        )
    };

    Status::failed_precondition(format!(
        "swarmctl {} needs feature level {PREVIOUS}, and the cluster is at level {}\nhint: {hint}",
        previous::OWN_VERSION,
        status.feature_level
    ))
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::Member;

    use super::*;

    /// Returns the refusal for a cluster whose first manager answers.
    fn refusal_at(feature_level: u32, versions: &[&str], has_quorum: bool) -> Status {
        let member = |version: &&str| Member { version: (*version).into(), ..Member::default() };
        refusal(&StatusResponse {
            feature_level,
            has_quorum,
            version: versions[0].into(),
            members: versions.iter().map(member).collect(),
            ..StatusResponse::default()
        })
    }

    #[test]
    fn the_hint_depends_on_the_oldest_manager() {
        let held = refusal_at(PREVIOUS - 1, &[previous::RELEASE, ""], true);
        assert!(held.message().contains("cluster update --feature-level"), "{held}");

        for versions in [["0.0.9", ""], [previous::RELEASE, "0.0.9"]] {
            let old = refusal_at(PREVIOUS - 1, &versions, true);
            assert!(old.message().ends_with(&previous::upgrade_hint()), "{old}");
        }
    }

    #[test]
    fn a_migration_that_waits_for_a_quorum_is_reported_as_quorum_loss() {
        let waiting = refusal_at(PREVIOUS - 1, &[previous::OWN_VERSION], false);

        assert_eq!(Refusal::of(&waiting), Some(Refusal::NoQuorum));
    }
}
