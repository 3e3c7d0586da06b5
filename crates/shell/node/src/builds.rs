//! Takes the builds that the leader offers to this node, and gives them to [`build_runner`].

use std::path::PathBuf;
use std::sync::Arc;

use build_runner::Runner;
use rpc::v1::builds_client::BuildsClient;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;
use types::NodeId;
use volume_runner::Dial;
use wire::swarm::v1 as pb;
use wire::swarm::v1::build_output::Output;

use crate::session::{Session, with_each_session};

/// The number of buffered offers, and of buffered messages in each direction of a build.
const QUEUE: usize = 8;

/// Serves builds, whose caches are in `dir`. They outlive a session, so that they can clean up.
pub(crate) async fn run(dir: PathBuf, node: NodeId, session: Session, dial: Dial) -> ! {
    let runner = Arc::new(Runner::new(dir, node));
    let (sink, mut offers) = mpsc::channel(QUEUE);

    let take_offers = async {
        let mut builds = JoinSet::new();
        while let Some(offer) = offers.recv().await {
            while builds.try_join_next().is_some() {}
            // A connection of its own keeps the archives from delaying heartbeats.
            let connecting = dial.0();
            let runner = runner.clone();
            builds.spawn(async move {
                let Some(channel) = connecting.await else { return };
                if let Err(status) = Box::pin(serve(&runner, channel, offer)).await {
                    tracing::warn!(error = status.message(), "cannot take a build");
                }
            });
        }
        std::future::pending().await
    };
    let listening = Box::pin(with_each_session(session, |channel| listen(channel, sink.clone())));
    tokio::select! {
        never = listening => never,
        never = take_offers => never,
        never = runner.sweep() => never,
    }
}

async fn listen(channel: Channel, sink: mpsc::Sender<String>) -> Result<(), Status> {
    let mut client = BuildsClient::new(channel);
    let mut offers = client.listen(pb::ListenBuildsRequest {}).await?.into_inner();
    while let Some(offer) = offers.message().await? {
        let _lives_as_long = sink.send(offer.id).await;
    }
    Ok(())
}

async fn serve(runner: &Runner, channel: Channel, offer: String) -> Result<(), Status> {
    let (outputs, outgoing) = mpsc::channel(QUEUE);
    let outgoing = tokio_stream::once(Output::OfferId(offer)).chain(ReceiverStream::new(outgoing));
    let outgoing = outgoing.map(|output| pb::BuildOutput { output: Some(output) });
    let mut incoming = BuildsClient::new(channel).serve(outgoing).await?.into_inner();

    // The leader ends its stream after the last output, which is lost if this end leaves first.
    let (sink, inputs) = mpsc::channel(QUEUE);
    let receive = async move {
        while let Ok(Some(pb::BuildInput { input: Some(input) })) = incoming.message().await {
            let _build_may_have_ended = sink.send(input).await;
        }
    };
    tokio::join!(receive, runner.serve(inputs, outputs));
    Ok(())
}
