//! The state that clients share in real and simulated runs: manager endpoints and the history.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;

use anyhow::Context;
use linearizability::models::{ObjectsInput, ObjectsOutput};
use linearizability::{CONFIGURATIONS_MAX, Model, Outcome, check};

use crate::api_client::ApiClient;
use crate::history::{Call, History, ObjectKind};

/// The number of the client that performs the final reads.
const LAST_CLIENT: u64 = 999_999;

/// The API endpoints of a cluster, one for each manager.
pub trait Endpoints: Send + Sync {
    /// Returns the number of endpoints.
    fn count(&self) -> usize;

    /// Connects to an endpoint. The future returns `None` if that fails.
    fn open(&self, via: usize) -> ConnectFuture<'_>;
}

/// A connection attempt.
pub type ConnectFuture<'a> = Pin<Box<dyn Future<Output = Option<ApiClient>> + Send + 'a>>;

/// The state that all clients share.
pub struct Workload {
    /// The recorded calls and events.
    pub history: History,
    /// The managers' endpoints.
    pub endpoints: Box<dyn Endpoints>,
}

impl Workload {
    /// Reads all objects through a manager, so that every acknowledged write is followed by a read
    /// that must observe it.
    ///
    /// # Errors
    /// Fails if the manager does not respond.
    pub async fn read_all(&self, via: usize) -> anyhow::Result<()> {
        let mut api_client = self.endpoints.open(via).await.context("nobody answers")?;
        for kind in [ObjectKind::Config, ObjectKind::Service] {
            let model = kind.model();
            let calls = self.history.of(kind);
            let names: BTreeSet<String> = calls.iter().map(|c| model.key(&c.input)).collect();
            let invoked = self.history.now();
            let all: BTreeMap<_, _> = api_client.list(kind, "").await?.into_iter().collect();
            let at = self.history.now();
            for name in names {
                let output = ObjectsOutput::Found(all.get(&name).cloned());
                let call = Call {
                    client: LAST_CLIENT,
                    invoked,
                    input: ObjectsInput::Read { name },
                    outcome: Outcome::Returned { at, output },
                };
                self.history.call(kind, call);
            }
        }
        Ok(())
    }

    /// Records a finding for each kind of object whose history is not linearizable.
    pub fn check_linearizability(&self) {
        for kind in [ObjectKind::Config, ObjectKind::Service] {
            if let Err(failure) = check(&kind.model(), &self.history.of(kind), CONFIGURATIONS_MAX) {
                self.history.finding(format!("not linearizable: {failure}"));
            }
        }
    }
}
