//! Who is talking to whom: metadata that every raft call carries, and the check of it.
//!
//! Never authenticates: that the caller is a manager of this cluster is proven by its certificate
//! before a call gets here.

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

/// The two ends of a call, as the caller sees them.
#[derive(Debug, Clone)]
pub(super) struct Ends {
    cluster_id: MetadataValue<Ascii>,
    addr: MetadataValue<Ascii>,
    from: RaftId,
    pub(super) to: RaftId,
}

impl Ends {
    pub(super) fn new(own: &Identity, to: RaftId) -> Result<Self, InvalidMetadataValue> {
        let Identity {
            cluster_id,
            raft_id,
            addr,
        } = own;
        Ok(Self {
            cluster_id: cluster_id.parse()?,
            addr: addr.parse()?,
            from: *raft_id,
            to,
        })
    }

    /// Marks a request of the caller.
    pub(super) fn mark<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert(CLUSTER, self.cluster_id.clone());
        metadata.insert(ADDR, self.addr.clone());
        metadata.insert(FROM, self.from.get().into());
        metadata.insert(TO, self.to.get().into());
        request
    }
}

/// Who calls, if it is a member of this cluster.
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

/// Where the caller can be answered; empty if it does not say.
pub(super) fn addr(metadata: &MetadataMap) -> &str {
    let addr = metadata.get(ADDR).and_then(|v| v.to_str().ok());
    addr.unwrap_or_default()
}

/// What a refusal by member `by` says of the caller itself.
pub(super) fn verdict(status: &Status, by: RaftId) -> Option<Event> {
    let text = |name| status.metadata().get(name)?.to_str().ok();
    let fork = || {
        let (term, index) = text(FORK)?.split_once('/')?;
        Some(LogPosition {
            term: term.parse().ok()?,
            index: index.parse().ok()?,
        })
    };
    match status.code() {
        Code::NotFound => text(REMOVED).map(|_| Event::ToldRemoved { by, fork: fork() }),
        Code::AlreadyExists => Some(Event::ToldDuplicate {
            original: text(ORIGINAL)?.to_owned(),
        }),
        _ => None,
    }
}

/// The answer to a caller whose member answers at another address.
pub(super) fn duplicate(original: &str) -> Status {
    let mut status = Status::already_exists(format!("this member runs at {original}"));
    if let Ok(original) = original.parse() {
        status.metadata_mut().insert(ORIGINAL, original);
    }
    status
}

/// The answer to a removed member that must not hear of it yet: it stays as long as it does not see
/// the mark of [`removed`].
pub(super) fn leaving() -> Status {
    Status::not_found("this member is being removed from the cluster")
}

/// The answer to a removed member, which then stops for good. Only for those of which consensus
/// says so.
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
