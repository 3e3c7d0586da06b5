//! Lists cluster objects.

use docker_api::Result;
use docker_api::objects::without_output;
use docker_api::route::Kind;
use policy::Reach;
use serde_json::Value;

use crate::body::{self, JSON, Response};
use crate::context::Context;

pub(crate) async fn list(cx: &Context, kind: Kind) -> Result<Response> {
    let list = if (kind, cx.query.text("filters")) == (Kind::Node, "") {
        // Throttle before reading, so that the response is not stale.
        cx.shared.nodes.turn().await;
        body::full(cx.shared.nodes.of(&cx.view().await?).await?)
    } else {
        let items = cx.view().await?.list(kind, &cx.query)?;
        body::streamed(body::array(Box::new(items.map(as_permitted(cx)))))
    };
    Ok(body::typed(JSON, list))
}

/// Returns the function that removes the fields that this client may not see.
pub(crate) fn as_permitted(cx: &Context) -> fn(Value) -> Value {
    match cx.grant.reach {
        Reach::Cluster => without_output,
        Reach::Engines => std::convert::identity,
    }
}
