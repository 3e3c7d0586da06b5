//! Carries out what [`pki::rotation`] asks for, while the root is being replaced.

use std::sync::Arc;
use std::time::Duration;

use control::rotation::{advance, ask};
use manager_store::entropy::SystemEntropy;
use manager_store::ledger::Ledger;
use pki::rotation::{Rotator, Step};
use store::{Change, Draft, State};
use tokio::time::{Instant, sleep};
use types::Timestamp;

/// Time between two steps. A step that the log did not take is made again later.
const PERIOD: Duration = Duration::from_millis(250);

/// Runs on the leader until it is dropped.
pub(crate) async fn run(ledger: Arc<Ledger>) {
    let (mut rotator, start) = (Rotator::default(), Instant::now());
    loop {
        let (state, mut cursor) = ledger.subscribe();
        let step = step(&mut rotator, &state, Timestamp::ZERO.plus(start.elapsed()));
        // Old tables must not be kept alive while nothing happens.
        drop(state);
        match step {
            None if cursor
                .next_where(|c| matches!(c, Change::Cluster(_)))
                .await
                .is_none() =>
            {
                return;
            }
            None => continue,
            Some(Step::Wait) => {}
            Some(Step::Ask(nodes)) => drop(ledger.write(|d: &mut Draft| ask(d, &nodes)).await),
            Some(Step::Advance) => {
                let written = ledger.write(|d: &mut Draft| advance(d, &mut SystemEntropy));
                if let Ok(Some(phase)) = written.await {
                    tracing::info!(?phase, "a phase of the root's rotation has ended");
                }
            }
        }
        sleep(PERIOD).await;
    }
}

fn step(rotator: &mut Rotator, state: &State, now: Timestamp) -> Option<Step> {
    let roots = &state.cluster()?.root_ca;
    let nodes = state.nodes().iter().map(AsRef::as_ref);
    roots
        .root_rotation
        .is_some()
        .then(|| rotator.step(roots, nodes, now))
}
