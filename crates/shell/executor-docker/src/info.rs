//! Caches the engine's `/info`, which can be slow although the engine works.
//!
//! Docker 20.10 blocks `/info` while a pull waits for DNS. If the call is slow but the engine still
//! responds to `/_ping`, the cache therefore returns the previous response.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bollard::models::SystemInfo;
use executor::ExecError;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::time::sleep;

use crate::engine::Engine;

/// How long to wait for a new response before using the previous one.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_secs(2);

type InfoResult = Result<Arc<SystemInfo>, ExecError>;
type Call = Shared<BoxFuture<'static, InfoResult>>;

/// The last response, and the call in progress.
#[derive(Debug, Default)]
pub(crate) struct InfoCache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: Option<Arc<SystemInfo>>,
    /// The call in progress. It is kept when its callers time out, so that a slow engine gets only
    /// one call at a time.
    call: Option<Call>,
}

impl InfoCache {
    /// Returns the last response.
    pub(crate) fn last(&self) -> Option<Arc<SystemInfo>> {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.last.clone()
    }

    /// Returns a new response, or the last one if the engine is slow but alive.
    pub(crate) async fn get(&self, engine: &Engine) -> InfoResult {
        let (call, last) = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            // An answer that arrived after its caller gave up is too old to count as new.
            if let Some(late) = state.call.clone().and_then(FutureExt::now_or_never) {
                state.call = None;
                state.last = late.ok().or(state.last.take());
            }
            let call = state.call.get_or_insert_with(|| fetch(engine.clone()));
            (call.clone(), state.last.clone())
        };

        let response = tokio::select! {
            biased;
            response = call => response,
            Some(last) = if_alive(engine, last) => return Ok(last),
        };

        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.call = None;
        state.last = response.clone().ok().or(state.last.take());
        response
    }
}

fn fetch(engine: Engine) -> Call {
    let call = tokio::spawn(async move {
        let info = engine.docker().info().await;
        info.map(Arc::new).map_err(|error| engine.query_error("cannot describe the node", &error))
    });
    let call = tokio_util::task::AbortOnDropHandle::new(call);
    let aborted = |error| Err(ExecError::retry(format!("cannot describe the node: {error}")));
    call.map(move |response| response.unwrap_or_else(aborted)).boxed().shared()
}

/// Waits for [`SLOW_RESPONSE_THRESHOLD`], and then returns `last` if the engine answers a ping.
async fn if_alive(engine: &Engine, last: Option<Arc<SystemInfo>>) -> Option<Arc<SystemInfo>> {
    let last = last?;
    sleep(SLOW_RESPONSE_THRESHOLD).await;
    engine.docker().ping().await.ok().map(|_| last)
}
