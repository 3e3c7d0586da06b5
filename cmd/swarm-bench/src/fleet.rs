//! Simulated nodes: real agents in this process, each with its own certificate and session.

use std::sync::Arc;

use agent::{Connect, ConnectError, Fleet, Peer};
use executor::BoxFuture;
use executor_sim::{SimConfig, SimExecutor};
use futures_util::{StreamExt, TryStreamExt, stream};
use integration::{Cluster, Role};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tonic::transport::Channel;
use transport::{Credentials, Dialer};
use types::Availability;

/// The number of concurrent certificate requests.
const JOINS_AT_ONCE: usize = 8;

struct FleetConnector(Dialer);

impl Connect for FleetConnector {
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
        Box::pin(async move { Ok(self.0.connect(&peer.addr).await?) })
    }

    fn local(&self) -> Option<Channel> {
        None
    }

    fn machine(&self) -> Option<u64> {
        None
    }
}

/// Joins `nodes` workers through the first manager, and waits until all have a session.
pub(crate) async fn join(testbed: &Cluster, nodes: u16) -> anyhow::Result<Fleet> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let (token, addr) = (testbed.token(0, Role::Worker)?, testbed.node(0).endpoint());
    let joins = stream::iter(0..nodes).map(|number| enroll(number, &token, &addr));
    let configs: Vec<_> = joins.buffered(JOINS_AT_ONCE).try_collect().await?;
    let fleet = Fleet::start(configs)?;
    fleet.connected().await;
    Ok(fleet)
}

async fn enroll(number: u16, token: &str, addr: &str) -> anyhow::Result<agent::Config> {
    let own = node::enroll(addr, token, Availability::Active, None).await?;
    let (node, tls_info) = (own.identity.node_id, own.chain.tls_info(&own.roots)?);
    let executor = SimExecutor::new(SimConfig {
        hostname: format!("pretended-{number}"),
        ..SimConfig::default()
    });
    Ok(agent::Config {
        node,
        executor: Arc::new(executor),
        database: None,
        connect: Arc::new(FleetConnector(Dialer::member(Credentials::new(own)?))),
        managers: vec![Peer { node: None, addr: addr.to_owned() }],
        // The TLS information is half of a node's size in a list response.
        amend: Arc::new(move |description| description.tls_info = Some(tls_info.clone())),
        examiner: None,
        networks: None,
    })
}
