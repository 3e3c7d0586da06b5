//! Containers that are no tasks, on networks of the cluster: what an executor asks of managers for
//! them, and how their owners' requests reach its engine.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use types::{Attachment, Network, TaskId};

use crate::{BoxFuture, EngineRequest, ExecError, RunningCommand};

/// What an executor with a Docker Engine offers besides running tasks.
pub trait EngineAccess: Send + Sync {
    /// Passes a request to the engine that has a task's container; without a task, to the node's
    /// engine. The input up to its end is the body; after an answer of 101 what follows, up to a
    /// second end, is for the upgraded connection. The output begins with
    /// [`CommandOutput::Answer`](crate::CommandOutput::Answer).
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] when there is no such container, [`ExecError::Rejected`] when the
    /// operation is not [`offered`](crate::offered).
    fn request(
        &self,
        task: Option<TaskId>,
        request: EngineRequest,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>>;

    /// The way for clients' requests to the engine, once it has answered.
    fn proxy(&self) -> Option<Arc<dyn EngineProxy>>;

    /// Tells whom to ask for standalone containers, in place of whom it asked before.
    fn attach_through(&self, managers: Arc<dyn Attacher>);
}

/// The managers, as one session reaches them. Each call may be repeated; [`ExecError::Retry`] says
/// that it should be.
pub trait Attacher: Send + Sync + std::fmt::Debug {
    /// The attachable network that a name or an id means; `None` if it means none of the cluster.
    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>>;

    /// The record of a container on a network, and its addresses in CIDR notation, IPv4 first.
    fn attach(&self, wanted: Attachment)
    -> BoxFuture<'_, Result<(TaskId, Vec<String>), ExecError>>;

    /// Gives up what an endpoint holds.
    fn detach<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<(), ExecError>>;
}

/// The body of a request or an answer.
pub type HttpBody = UnsyncBoxBody<Bytes, io::Error>;

/// A node's Docker Engine as clients see it: it knows the attachable networks of the cluster.
pub trait EngineProxy: Send + Sync {
    /// Sends a client's request over a connection of its own. Fails if the engine gives no answer.
    fn send(&self, request: Request<HttpBody>) -> BoxFuture<'_, io::Result<Response<HttpBody>>>;

    /// As [`Attacher::find`], for a node that has no tables.
    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>>;
}
