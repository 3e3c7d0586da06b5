//! Lists, of which waiting commands ask for many.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use docker_api::objects::{Managers, View};
use docker_api::route::Kind;
use docker_api::{Query, Result};
use futures_util::StreamExt;
use types::NodeId;

use crate::body::{self, JSON, Response};
use crate::handler::Context;

/// The last list of all nodes. Every command that waits asks for it five times a second.
#[derive(Default)]
pub(crate) struct NodeList(ArcSwapOption<(Source, Bytes)>);

/// All that the list is made from.
#[derive(PartialEq)]
struct Source {
    versions: Vec<(NodeId, u64)>,
    managers: Arc<Managers>,
}

impl NodeList {
    async fn of(&self, view: &View) -> Result<Bytes> {
        let source = Source {
            versions: view
                .state
                .nodes()
                .iter()
                .map(|n| (n.id, n.meta.version))
                .collect(),
            managers: view.managers.clone(),
        };
        if let Some((known, bytes)) = self.0.load().as_deref()
            && *known == source
        {
            return Ok(bytes.clone());
        }
        let nodes = view.list(Kind::Node, &Query::default())?;
        let bytes = Bytes::from(body::array(nodes).concat().await);
        self.0.store(Some(Arc::new((source, bytes.clone()))));
        Ok(bytes)
    }
}

pub(crate) async fn list(cx: &Context, kind: Kind) -> Result<Response> {
    let view = cx.view().await?;
    let list = match (kind, cx.query.text("filters")) {
        (Kind::Node, "") => body::full(cx.shared.nodes.of(&view).await?),
        _ => body::streamed(body::array(view.list(kind, &cx.query)?)),
    };
    Ok(body::typed(JSON, list))
}
