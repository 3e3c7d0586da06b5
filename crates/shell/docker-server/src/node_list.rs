//! The cached and rate-limited list of all nodes.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use docker_api::objects::{Managers, View};
use docker_api::route::Kind;
use docker_api::{Query, Result};
use futures_util::StreamExt;
use tokio::time::{Instant, sleep};
use types::NodeId;

use crate::body;

/// The rate limit for node lists on one manager. It suffices for four waiting commands in a cluster
/// of a thousand nodes. Further commands poll more slowly instead of exhausting the CPU.
const NODE_BYTES_PER_SEC: f64 = 32e6;

/// The burst allowance of the rate limit.
const BURST: Duration = Duration::from_millis(250);

/// Caches the list of all nodes, which every waiting Docker command polls five times a second.
#[derive(Default)]
pub(crate) struct NodeList {
    last: ArcSwapOption<(CacheKey, Bytes)>,
    /// The time until which earlier requests have used up the rate limit.
    busy_until: Mutex<Option<Instant>>,
}

/// The inputs from which the list was rendered.
#[derive(PartialEq)]
struct CacheKey {
    versions: Vec<(NodeId, u64)>,
    managers: Arc<Managers>,
}

impl NodeList {
    /// Waits until one more list is within [`NODE_BYTES_PER_SEC`].
    pub(crate) async fn throttle(&self) {
        let bytes = self.last.load().as_deref().map_or(0, |(_, list)| list.len());
        let start = {
            let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
            let start = busy_until.unwrap_or_else(Instant::now).max(Instant::now());
            *busy_until = Some(start + Duration::from_secs_f64(bytes as f64 / NODE_BYTES_PER_SEC));
            start
        };
        sleep(start.duration_since(Instant::now()).saturating_sub(BURST)).await;
    }

    pub(crate) async fn render(&self, view: &View) -> Result<Bytes> {
        let key = CacheKey {
            versions: view.state.nodes().iter().map(|n| (n.id, n.meta.version)).collect(),
            managers: view.managers.clone(),
        };
        if let Some((known, bytes)) = self.last.load().as_deref()
            && *known == key
        {
            return Ok(bytes.clone());
        }
        let nodes = view.list(Kind::Node, &Query::default())?;
        let bytes = Bytes::from(body::array(nodes).concat().await);
        self.last.store(Some(Arc::new((key, bytes.clone()))));
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throttles_many_pollers_but_not_one() {
        let (list, start) = (NodeList::default(), Instant::now());
        let key = CacheKey { versions: Vec::new(), managers: Arc::default() };
        list.last.store(Some(Arc::new((key, vec![0; 2_000_000].into()))));
        for _ in 0..20 {
            list.throttle().await;
            sleep(Duration::from_millis(200)).await;
        }
        assert_eq!(start.elapsed().as_millis() / 100, 40);
        join_all((0..37).map(|_| list.throttle())).await;
        assert_eq!(start.elapsed().as_millis() / 100, 60);
    }
}
