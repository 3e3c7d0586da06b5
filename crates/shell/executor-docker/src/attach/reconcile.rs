//! Reconciles this node's attachment records with its engine.
//!
//! They can differ because the driver is not notified of renames, containers exit while the daemon
//! is stopped, and records are removed when a node has been down for a day.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerSummary, EventMessage};
use bollard::query_parameters::{EventsOptionsBuilder, ListContainersOptions};
use executor::{ExecError, LABEL_TASK};
use futures_util::StreamExt;
use http::StatusCode;
use overlay::{NodeNetworks, read_attached_network_name};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::proxy::ProxyError;
use super::rewrite::{self, LABEL_SERVERS, text};
use super::{Attachments, EndpointEvent, Proxy, endpoints_of, id_of, name_of, resolv, stranded};
use crate::engine::Engine;
use crate::events::since_parameter;
use crate::networks::Networks;

/// The delay after the engine or the managers failed to respond.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The interval of the periodic reconciliation, while the records or the engine have attachments.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// The names of containers, by their endpoints.
type Names = BTreeMap<String, String>;

/// Watches the records and the engine until it is dropped.
pub(crate) async fn run(networks: Arc<Networks>, engine: Engine) {
    if let Some(state) = networks.subscribe() {
        run_with(networks, engine, state).await;
    }
}

/// Like [`run`], with the records from `state`.
pub(super) async fn run_with(
    networks: Arc<Networks>,
    engine: Engine,
    state: watch::Receiver<Option<NodeNetworks>>,
) {
    let proxy = Proxy::new(&engine, &networks);
    let events = async {
        loop {
            watch_events(&proxy, &networks).await;
            sleep(RETRY_DELAY).await;
        }
    };
    let attachments = &networks.attachments;
    let restarts = stranded::restart(&proxy, attachments);
    tokio::join!(events, restarts, reconcile_on_change(&proxy, attachments, state));
}

/// Follows one stream of the engine's events to its end.
async fn watch_events(proxy: &Proxy, networks: &Networks) {
    let kinds = vec!["start", "rename", "destroy", "connect", "disconnect"];
    let options = EventsOptionsBuilder::default()
        .since(&since_parameter())
        .filters(&HashMap::from([("event", kinds)]));
    // Catch up on missed events: a starting engine starts containers before it serves streams.
    if resolv::update_all(proxy).await.is_err() {
        return;
    }
    networks.attachments.needs_reconcile.notify_one();
    let mut events = Box::pin(proxy.engine.docker().events(Some(options.build())));
    while let Some(Ok(event)) = events.next().await {
        handle_event(proxy, networks, event).await;
    }
}

async fn handle_event(proxy: &Proxy, networks: &Networks, event: EventMessage) {
    let actor = event.actor.unwrap_or_default();
    let attributes = actor.attributes.unwrap_or_default();
    if attributes.contains_key(LABEL_TASK) {
        return;
    }

    let is_cluster_network =
        attributes.get("name").is_some_and(|name| read_attached_network_name(name).is_some());
    let changed_container = match event.action.as_deref().unwrap_or_default() {
        "rename" => return networks.attachments.needs_reconcile.notify_one(),
        "destroy" => {
            // The container may have exited before this process knew its endpoints.
            networks.attachments.needs_reconcile.notify_one();
            return networks.released.notify_one();
        }
        "start" if attributes.contains_key(LABEL_SERVERS) => actor.id.as_ref(),
        "connect" if is_cluster_network => attributes.get("container"),
        "disconnect" if is_cluster_network => {
            networks.released.notify_one();
            attributes.get("container")
        }
        _ => None,
    };

    if let Some(container) = changed_container {
        resolv::update(proxy, container).await;
        // The inspection waited for the start to finish. That start may have recorded an outdated
        // name.
        networks.attachments.needs_reconcile.notify_one();
    }
}

/// Returns the attachments that the managers have recorded for this node.
fn recorded(attached: &NodeNetworks) -> Names {
    let all = attached.networks.values().flat_map(|d| d.entries().values());
    let own = all.filter(|entry| entry.node == attached.node && entry.is_attachment());
    own.map(|entry| (entry.endpoint.clone(), entry.name.clone())).collect()
}

async fn reconcile_on_change(
    proxy: &Proxy,
    attachments: &Attachments,
    mut state: watch::Receiver<Option<NodeNetworks>>,
) {
    // Clearing `compared` forces a pass, even if the records are unchanged.
    let mut compared = None;
    let mut recheck_at = None;
    loop {
        let names = state.borrow_and_update().as_ref().map(recorded);
        if let Some(names) = names.filter(|names| compared.as_ref() != Some(names)) {
            let pause = match reconcile(proxy, attachments, &names).await {
                Ok(count) => (count > 0).then_some(RECONCILE_INTERVAL),
                Err(error) => {
                    tracing::debug!(%error, "attached containers are looked at again");
                    Some(RETRY_DELAY)
                }
            };
            recheck_at = pause.map(|pause| Instant::now() + pause);
            compared = Some(names);
        }

        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            () = attachments.needs_reconcile.notified() => compared = None,
            () = sleep_until(recheck_at.unwrap_or_else(Instant::now)), if recheck_at.is_some() => {
                compared = None;
            }
        }
    }
}

/// Whether the record of an endpoint is known to have the current name of its container.
fn is_recorded(recorded: &Names, endpoint: &str, row: &ContainerSummary) -> bool {
    let had = recorded.get(endpoint);
    had.is_some_and(|had| name_of(row) == Some(had))
}

/// Updates the managers' records to match the endpoints of the running containers. Returns the
/// number of records plus the number of endpoints.
async fn reconcile(
    proxy: &Proxy,
    attachments: &Attachments,
    recorded: &Names,
) -> Result<usize, ExecError> {
    let engine = &proxy.engine;
    let rows = engine
        .docker()
        .list_containers(None::<ListContainersOptions>)
        .await
        .map_err(|error| engine.query_error("cannot list containers", &error))?;
    let running: BTreeMap<_, _> =
        rows.iter().flat_map(|row| endpoints_of(row).map(move |id| (id, row))).collect();

    for endpoint in recorded.keys() {
        let is_gone = match attachments.last_event(endpoint) {
            Some(event) => event == EndpointEvent::Deleted,
            None => !running.contains_key(endpoint),
        };
        if is_gone {
            attachments.detach(endpoint).await?;
        }
    }

    // One container that cannot be inspected must not block the others.
    let mut result = Ok(());
    for (endpoint, row) in &running {
        if !is_recorded(recorded, endpoint, row) {
            match unless_removed(proxy.inspect(id_of(row)).await) {
                Ok(Some(container)) => register(attachments, &container, endpoint).await?,
                Ok(None) => {}
                Err(error) => result = result.and(Err(error)),
            }
        }
    }
    result.map(|()| recorded.len() + running.len())
}

/// Returns `None` if the container was removed. Any other failure must be retried.
fn unless_removed(inspected: Result<Value, ProxyError>) -> Result<Option<Value>, ExecError> {
    let why = match inspected {
        Ok(container) => return Ok(Some(container)),
        Err(ProxyError::Refused(StatusCode::NOT_FOUND, _)) => return Ok(None),
        Err(ProxyError::Refused(_, why)) => why,
        Err(ProxyError::NoResponse(error)) => error.to_string(),
    };
    Err(ExecError::retry(format!("cannot inspect a container: {why}")))
}

/// Registers an endpoint of an inspected container with the managers, with its current address.
async fn register(
    attachments: &Attachments,
    container: &Value,
    endpoint: &str,
) -> Result<(), ExecError> {
    if attachments.last_event(endpoint) == Some(EndpointEvent::Deleted) {
        return Ok(());
    }

    let name = text(&container["Name"]).trim_start_matches('/');
    let found =
        rewrite::endpoints(container).find(|(_, settings)| settings["EndpointID"] == endpoint);
    let wanted = found.and_then(|(_, settings)| {
        let mut request = rewrite::attachment_request(settings)?;
        request.address = Some(text(&settings["IPAddress"]).parse().ok()?);
        request.attachment(endpoint, Some(name))
    });
    let Some(wanted) = wanted else {
        return Ok(());
    };

    match attachments.attach(&wanted).await {
        Err(error) if error.is_temporary() => return Err(error),
        Err(error) => tracing::warn!(%error, name, "a container is off its network; restart it"),
        Ok(_) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_listed_under_two_names_is_inspected() {
        let recorded = Names::from([("known".to_owned(), "far".to_owned())]);
        let agrees = |endpoint, names: &[&str]| {
            let row = ContainerSummary {
                names: Some(names.iter().map(ToString::to_string).collect()),
                ..ContainerSummary::default()
            };
            is_recorded(&recorded, endpoint, &row)
        };
        assert!(agrees("known", &["/far"]));
        assert!(agrees("known", &["/app/db", "/far"]));
        assert!(!agrees("known", &["/other"]));
        assert!(!agrees("known", &["/far", "/other"]));
        assert!(!agrees("known", &["/another", "/far"]));
        assert!(!agrees("new", &["/far", "/other"]));
    }

    #[test]
    fn an_inspection_that_failed_is_tried_again_unless_the_container_is_gone() {
        let refused = |status| unless_removed(Err(ProxyError::Refused(status, String::new())));
        assert_eq!(refused(StatusCode::NOT_FOUND).unwrap(), None);
        let no_response = unless_removed(Err(std::io::Error::other("hung up").into()));
        for failed in [refused(StatusCode::INTERNAL_SERVER_ERROR), no_response] {
            assert!(failed.unwrap_err().is_temporary());
        }
    }
}
