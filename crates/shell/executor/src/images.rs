//! An executor's access to the images that the managers store.

use bytes::Bytes;
use tokio::sync::mpsc;
use types::image::{Blob, Manifest};

use crate::{BoxFuture, ExecError};

/// Receives a stream of bytes, with backpressure.
pub type ByteSink = mpsc::Sender<Bytes>;

/// The managers, as the source of the images of this node's tasks.
pub trait ImageSource: Send + Sync + std::fmt::Debug {
    /// Returns the manifest of an image. `image` is the reference in a spec, or a [name in the
    /// engine](types::image::engine_name).
    fn describe<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<Manifest, ExecError>>;

    /// Sends a whole blob to the sink. Returns early, without an error, if the sink is closed.
    fn read<'a>(&'a self, blob: Blob, sink: &'a ByteSink) -> BoxFuture<'a, Result<(), ExecError>>;
}
