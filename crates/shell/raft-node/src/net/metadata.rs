//! The gRPC metadata of raft calls and errors: cluster, sender, receiver and removal notices.
//!
//! This is not authentication. The caller's manager certificate is verified before a call gets
//! here.

use consensus::{LogPosition, RaftId};
use tonic::metadata::errors::InvalidMetadataValue;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::peers::Identity;
use crate::events::Event;

const CLUSTER: &str = "swarm-cluster-id";
const FROM: &str = "swarm-raft-id";
const TO: &str = "swarm-raft-to";
const ADDR: &str = "swarm-raft-addr";
const REMOVED: &str = "swarm-removed";
const FORK: &str = "swarm-forced-after";
const ORIGINAL: &str = "swarm-original";

/// The sender and the receiver of an outgoing call.
#[derive(Debug, Clone)]
pub(super) struct CallMetadata {
    cluster_id: MetadataValue<Ascii>,
    addr: MetadataValue<Ascii>,
    from: RaftId,
    pub(super) to: RaftId,
}

impl CallMetadata {
    pub(super) fn new(own: &Identity, to: RaftId) -> Result<Self, InvalidMetadataValue> {
        let Identity { cluster_id, raft_id, addr } = own;
        Ok(Self { cluster_id: cluster_id.parse()?, addr: addr.parse()?, from: *raft_id, to })
    }

    /// Builds a request with this metadata.
    pub(super) fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert(CLUSTER, self.cluster_id.clone());
        metadata.insert(ADDR, self.addr.clone());
        metadata.insert(FROM, self.from.get().into());
        metadata.insert(TO, self.to.get().into());
        request
    }
}

/// Returns the caller's raft ID, after checking that it belongs to this cluster.
pub(super) fn caller(metadata: &MetadataMap, cluster_id: &str) -> Result<RaftId, Status> {
    let cluster = metadata.get(CLUSTER).and_then(|v| v.to_str().ok());
    if cluster != Some(cluster_id) {
        return Err(Status::failed_precondition(
            "this manager belongs to another cluster: check the address of the member",
        ));
    }
    raft_id(metadata, FROM)
}

/// Checks that a call is meant for member `own`.
pub(super) fn check_receiver(metadata: &MetadataMap, own: RaftId) -> Result<(), Status> {
    let to = raft_id(metadata, TO)?;
    if to != own {
        let text = format!("this manager is raft member {own}, not {to}: update its address");
        return Err(Status::failed_precondition(text));
    }
    Ok(())
}

/// Returns the caller's advertised address, or an empty string.
pub(super) fn addr(metadata: &MetadataMap) -> &str {
    let addr = metadata.get(ADDR).and_then(|v| v.to_str().ok());
    addr.unwrap_or_default()
}

/// Parses a removal or duplicate notice from an error that member `by` returned.
pub(super) fn notice(status: &Status, by: RaftId) -> Option<Event> {
    let text = |name| status.metadata().get(name)?.to_str().ok();
    let fork = || {
        let (term, index) = text(FORK)?.split_once('/')?;
        Some(LogPosition { term: term.parse().ok()?, index: index.parse().ok()? })
    };
    match status.code() {
        Code::NotFound => text(REMOVED).map(|_| Event::RemovalNotice { by, fork: fork() }),
        Code::AlreadyExists => {
            Some(Event::DuplicateNotice { original: text(ORIGINAL)?.to_owned() })
        }
        _ => None,
    }
}

/// Returns the error for a caller that duplicates the member running at `original`.
pub(super) fn duplicate(original: &str) -> Status {
    let mut status = Status::already_exists(format!("this member runs at {original}"));
    if let Ok(original) = original.parse() {
        status.metadata_mut().insert(ORIGINAL, original);
    }
    status
}

/// Returns the error for a removed member that must not stop yet. It lacks the metadata of
/// [`removed`].
pub(super) fn leaving() -> Status {
    Status::not_found("this member is being removed from the cluster")
}

/// Returns the removal notice, which stops the caller permanently. Use it only for members in
/// `Effects::notify_removed`.
pub(super) fn removed(fork: Option<&LogPosition>) -> Status {
    let mut metadata = MetadataMap::new();
    if let Some(Ok(fork)) = fork.map(|at| format!("{}/{}", at.term, at.index).parse()) {
        metadata.insert(FORK, fork);
    }
    metadata.insert(REMOVED, MetadataValue::from_static("true"));
    let text = "this member has been removed from the cluster: join it again";
    Status::with_metadata(Code::NotFound, text, metadata)
}

fn raft_id(metadata: &MetadataMap, name: &'static str) -> Result<RaftId, Status> {
    let text = metadata.get(name).and_then(|v| v.to_str().ok());
    let id = text.and_then(|t| t.parse().ok()).and_then(RaftId::new);
    id.ok_or_else(|| Status::invalid_argument(format!("metadata {name} is missing or not an id")))
}
