//! Forwarding of clients' Engine API requests, and network attachments of standalone containers.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use types::{Attachment, Network, TaskId};

use crate::{BoxFuture, EngineRequest, ExecError, RunningCommand, TerminalSize};

/// The features of an executor that only a Docker Engine provides.
pub trait EngineAccess: Send + Sync {
    /// Forwards a client's request about the container of `task`, or about the node if that is
    /// `None`.
    ///
    /// The input up to the first end marker is the request body. After a 101 response, the input up
    /// to a second end marker goes to the upgraded connection. The output begins with
    /// [`CommandOutput::Response`](crate::CommandOutput::Response).
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] if the container does not exist, [`ExecError::Rejected`] if the
    /// operation is not [allowed](crate::check_container_request).
    fn request(
        &self,
        task: Option<TaskId>,
        request: EngineRequest,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>>;

    /// Attaches to the main process of a [one-off task](types::one_off), which lets it start.
    ///
    /// The output begins with an empty [`CommandOutput::Response`](crate::CommandOutput::Response).
    /// Its exit code is always 0. Dropping the command leaves the task running.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] if the container does not exist, [`ExecError::Rejected`] if the task
    /// does not accept clients.
    fn attach(
        &self,
        task: TaskId,
        terminal: Option<TerminalSize>,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>>;

    /// Opens a TCP connection to a port inside a running task. The output has the same form as that
    /// of [`Self::attach`].
    ///
    /// # Errors
    ///
    /// [`ExecError::Rejected`] if the task is not running, or nothing listens on the port.
    fn dial(&self, task: TaskId, port: u16) -> BoxFuture<'_, Result<RunningCommand, ExecError>>;

    /// Returns the ID of the container that this process has prepared or found for a task.
    fn container_id(&self, task: TaskId) -> Option<String>;

    /// Returns whether every file of a task's data is as it was before the task's start. That is
    /// known only for some time, and only for a task with
    /// [`Order::CompareFiles`](types::assignment::Order::CompareFiles). A `false` is final.
    fn has_kept_files(&self, task: TaskId) -> BoxFuture<'_, bool>;

    /// Returns whether a task has a health check, which may be that of its image.
    fn has_health_check(&self, task: TaskId) -> BoxFuture<'_, bool>;

    /// Completes when the node's description may have changed, and should be refreshed at once.
    fn description_changed(&self) -> BoxFuture<'_, ()>;

    /// Removes the unused images that this node has pulled, except for the `kept` ones, until
    /// `percent` of the disk of `dir` is free. Does nothing if the images are on another disk.
    fn free_space<'a>(
        &'a self,
        dir: &'a Path,
        percent: u64,
        kept: &'a [String],
    ) -> BoxFuture<'a, ()>;

    /// Returns the proxy for clients' requests, or `None` until the engine has been reached.
    fn proxy(&self) -> Option<Arc<dyn EngineProxy>>;

    /// Sets the client that allocates network attachments, replacing the previous one.
    fn set_attacher(&self, managers: Arc<dyn Attacher>);
}

/// Allocates network attachments on the managers, over one session. All calls are idempotent, and
/// should be repeated after [`ExecError::Retry`].
pub trait Attacher: Send + Sync + std::fmt::Debug {
    /// Looks up an attachable cluster network by name or ID.
    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>>;

    /// Attaches a container to a network. Returns the ID of the attachment task, and the
    /// container's addresses in CIDR notation, IPv4 first.
    fn attach(&self, wanted: Attachment)
    -> BoxFuture<'_, Result<(TaskId, Vec<String>), ExecError>>;

    /// Releases the attachment of an endpoint.
    fn detach<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<(), ExecError>>;
}

/// The body of a request or a response.
pub type HttpBody = UnsyncBoxBody<Bytes, io::Error>;

/// A proxy to the node's Docker Engine that adds the cluster's attachable networks.
pub trait EngineProxy: Send + Sync {
    /// Sends a client's request over a new connection. Fails if the engine does not respond.
    fn send(&self, request: Request<HttpBody>) -> BoxFuture<'_, io::Result<Response<HttpBody>>>;

    /// Calls [`Attacher::find`], for a node that does not have the cluster state.
    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>>;
}
