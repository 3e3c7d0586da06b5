//! Relays the data of a volume move between its two nodes, so that workers need no open port.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use types::OperationId;
use wire::swarm::v1::TransferFrame;

/// The number of buffered frames in each direction.
const QUEUE: usize = 4;

pub(crate) type Frames = ReceiverStream<Result<TransferFrame, Status>>;

/// One node's end of a transfer.
struct End {
    is_source: bool,
    incoming: Streaming<TransferFrame>,
    outgoing: mpsc::Sender<Result<TransferFrame, Status>>,
}

/// For each move, the stream of the node that connected first.
#[derive(Clone, Default)]
pub(crate) struct Transfers(Arc<Mutex<BTreeMap<OperationId, End>>>);

impl Transfers {
    /// Connects a node to a move, and returns the frames from the other node. If the same node
    /// already has a stream waiting, the new stream replaces it.
    pub(crate) fn join(
        &self,
        id: OperationId,
        is_source: bool,
        incoming: Streaming<TransferFrame>,
    ) -> Frames {
        let (outgoing, frames) = mpsc::channel(QUEUE);
        let new = End { is_source, incoming, outgoing };

        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.retain(|_, end| !end.outgoing.is_closed());
        if let Some(other) = waiting.remove(&id).filter(|end| end.is_source != is_source) {
            tokio::spawn(Box::pin(relay(new, other)));
        } else {
            waiting.insert(id, new);
        }
        ReceiverStream::new(frames)
    }
}

/// Forwards frames in both directions. Ends both streams when one of them ends.
async fn relay(a: End, b: End) {
    tokio::select! {
        () = forward(a.incoming, b.outgoing) => {}
        () = forward(b.incoming, a.outgoing) => {}
    }
}

async fn forward(
    mut from: Streaming<TransferFrame>,
    to: mpsc::Sender<Result<TransferFrame, Status>>,
) {
    while let Ok(Some(frame)) = from.message().await {
        if to.send(Ok(frame)).await.is_err() {
            return;
        }
    }
}
