//! A workload client. It creates, updates, removes and reads objects through random managers, one
//! call at a time, and records the results.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use linearizability::Outcome;
use linearizability::models::{ObjectsInput, ObjectsOutput, ObservedObject};

use crate::api_client::{ApiClient, CallOutcome};
use crate::history::{Call, ObjectKind};
use crate::rng::Rng;
use crate::workload::Workload;

/// The number of config names. It is small, so that clients conflict.
const CONFIGS: u64 = 6;
/// The number of service names.
const SERVICES: u64 = 3;
/// After a call with an unknown outcome, a client adds this to its number. It needs a new identity
/// because that call may still be in progress.
const CLIENTS_MAX: u64 = 1_000;

/// A client that performs random operations.
pub struct Client {
    number: u64,
    rng: Rng,
    workload: Arc<Workload>,
    kind: ObjectKind,
    /// The delay between two calls, in milliseconds.
    pause_ms: RangeInclusive<u64>,
    api_clients: BTreeMap<usize, ApiClient>,
    last_seen: BTreeMap<String, ObservedObject>,
    values: u64,
    /// The number of configs that this client created and never removes.
    kept: u64,
}

impl Client {
    /// Creates a client that works on one kind of object and waits `pause_ms` between calls. Its
    /// number must be unique and below 1,000.
    pub fn new(
        (number, rng): (u64, Rng),
        (kind, pause_ms): (ObjectKind, RangeInclusive<u64>),
        workload: Arc<Workload>,
    ) -> Self {
        Self {
            number,
            rng,
            workload,
            kind,
            pause_ms,
            api_clients: BTreeMap::new(),
            last_seen: BTreeMap::new(),
            values: 0,
            kept: 0,
        }
    }

    /// Performs operations until `is_over` returns true.
    pub async fn run(mut self, is_over: impl Fn() -> bool) {
        while !is_over() {
            let input = self.choose();
            self.perform(input).await;
            let pause_ms = self.rng.between(*self.pause_ms.start(), *self.pause_ms.end());
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    fn choose(&mut self) -> ObjectsInput {
        let name = match self.kind {
            ObjectKind::Config => format!("c{}", self.rng.below(CONFIGS)),
            ObjectKind::Service => format!("s{}", self.rng.below(SERVICES)),
        };
        let known = self.last_seen.get(&name).cloned();
        match (self.rng.below(20), known) {
            (0, _) if self.kind == ObjectKind::Config => {
                self.kept += 1;
                let name = format!("kept-{}-{}", self.number, self.kept);
                let value = self.value();
                ObjectsInput::Create { name, value }
            }
            (1..=9, Some(seen)) => ObjectsInput::Update {
                name,
                id: seen.id,
                expected: seen.version,
                value: self.value(),
            },
            (10..=12, Some(seen)) => ObjectsInput::Remove { name, id: seen.id },
            (10..=14, _) => {
                let value = self.value();
                ObjectsInput::Create { name, value }
            }
            _ => ObjectsInput::Read { name },
        }
    }

    /// Returns a unique value. Its last two parts set a service's replicas and generation.
    fn value(&mut self) -> String {
        self.values += 1;
        let (replicas, generation) = (self.rng.below(4), self.rng.below(2));
        format!("{}.{}-{replicas}-{generation}", self.number, self.values)
    }

    /// Makes one call and records it.
    async fn perform(&mut self, input: ObjectsInput) {
        let via = self.rng.index(self.workload.endpoints.count());
        let Some(mut api_client) = self.api_client(via).await else {
            return;
        };
        let invoked = self.workload.history.now();
        let answer = api_client.call(self.kind, &input).await;
        let at = self.workload.history.now();
        let client = self.number;
        let outcome = match answer {
            CallOutcome::Known(output) => {
                self.api_clients.insert(via, api_client);
                self.learn(&input, &output);
                Outcome::Returned { at, output }
            }
            CallOutcome::Unknown(why) => {
                self.report_unexpected_error(&input, &why);
                // Drop the connection and take a new identity.
                self.number += CLIENTS_MAX;
                Outcome::Unknown
            }
        };
        let is_read = matches!(input, ObjectsInput::Read { .. });
        if is_read && outcome == Outcome::Unknown {
            return;
        }
        let call = Call { client, invoked, input, outcome };
        self.workload.history.call(self.kind, call);
    }

    async fn api_client(&mut self, via: usize) -> Option<ApiClient> {
        match self.api_clients.remove(&via) {
            Some(api_client) => Some(api_client),
            None => self.workload.endpoints.open(via).await,
        }
    }

    /// Records a finding for an error that no injected fault explains.
    fn report_unexpected_error(&self, input: &ObjectsInput, why: &str) {
        let odd = ["Internal", "DataLoss", "InvalidArgument", "OutOfRange"];
        if odd.iter().any(|code| why.starts_with(code)) {
            let finding = format!("client {}: {input:?}: {why}", self.number);
            self.workload.history.finding(finding);
        }
    }

    fn learn(&mut self, input: &ObjectsInput, output: &ObjectsOutput) {
        let (name, value) = match input {
            ObjectsInput::Create { name, value } | ObjectsInput::Update { name, value, .. } => {
                (name, value.as_str())
            }
            ObjectsInput::Remove { name, .. } | ObjectsInput::Read { name } => (name, ""),
        };
        match output {
            ObjectsOutput::Stored { id, version } => {
                let seen =
                    ObservedObject { id: id.clone(), version: *version, value: value.to_owned() };
                self.last_seen.insert(name.clone(), seen);
            }
            ObjectsOutput::Found(Some(seen)) => {
                self.last_seen.insert(name.clone(), seen.clone());
            }
            // Keep a stale version for a while, to test that outdated updates are rejected.
            ObjectsOutput::Stale if self.rng.below(2) == 0 => {}
            ObjectsOutput::Taken => {}
            _ => {
                if self.rng.below(4) > 0 {
                    self.last_seen.remove(name);
                }
            }
        }
    }
}
