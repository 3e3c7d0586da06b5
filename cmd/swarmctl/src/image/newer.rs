//! The notice of `cluster status` about tags that have moved in their registry.

use std::collections::BTreeSet;
use std::time::Duration;

use wire::swarm::v1::ListNewerImagesRequest;

use crate::client::Client;
use crate::out::{self, escape};

/// The request needs a leader, but `cluster status` must not hang without one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the notice, unless the leader is slow.
pub(crate) async fn note(client: &Client) {
    let mut alerts = client.alerts();
    let request = Box::pin(alerts.list_newer_images(ListNewerImagesRequest {}));
    let Ok(Ok(response)) = tokio::time::timeout(REQUEST_TIMEOUT, request).await else { return };
    let listed = response.into_inner();

    let print = |line: String| out::note(&escape::line(&line));
    for newer in &listed.images {
        print(format!(
            "note: service {}: image {} has a newer version",
            newer.service, newer.image
        ));
    }
    for hint in listed.images.iter().map(|newer| &newer.hint).collect::<BTreeSet<_>>() {
        print(format!("hint: {hint}"));
    }
    if !listed.unchecked.is_empty() {
        let images = listed.unchecked.join(", ");
        print(format!(
            "note: cannot check for newer versions of {images}; the leader's log says why"
        ));
    }
}
