//! Images that the managers store, as an executor reaches them.

use bytes::Bytes;
use tokio::sync::mpsc;
use types::image::{Blob, Manifest};

use crate::{BoxFuture, ExecError};

/// Takes a stream of bytes, and makes a sender wait that is too fast.
pub type ByteSink = mpsc::Sender<Bytes>;

/// The managers, as the source of the images of this node's tasks.
pub trait ImageSource: Send + Sync + std::fmt::Debug {
    /// What an image consists of. `image` is a spec's reference or a
    /// [name in the engine](types::image::engine_name).
    fn describe<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<Manifest, ExecError>>;

    /// Sends all of a blob, or fails. It also ends, without an error, when the sink is closed.
    fn read<'a>(&'a self, blob: Blob, sink: &'a ByteSink) -> BoxFuture<'a, Result<(), ExecError>>;
}
