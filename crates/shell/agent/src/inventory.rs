//! Reports the node's named volumes, so that tasks are placed where their data is, and whether the
//! disk that holds them is full.

use std::collections::BTreeMap;
use std::time::Duration;

use executor::{CommandInput, CommandOutput, EngineRequest, ExecError, Executor};
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;
use types::claim::{INVENTORY_NAMES_MAX, VOLUME_NAME_BYTES_MAX};
use wire::swarm::v1::ReportVolumesRequest;
use wire::swarm::v1::volumes_client::VolumesClient;

/// The interval at which the volumes are listed.
const POLL_PERIOD: Duration = Duration::from_secs(5);

/// An unchanged inventory is reported again after this time, because `volume rm` edits the stored
/// one.
const REFRESH_PERIOD: Duration = Duration::from_secs(60);

/// The engine asks every volume plugin for its list, and a plugin may hang.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The oldest version of the Engine API that is supported is 1.41.
const API_MINOR: u32 = 41;

/// Length of the generated name of an anonymous volume.
const ANONYMOUS_NAME_LEN: usize = 64;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    volumes: Option<Vec<Volume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Volume {
    name: String,
    driver: String,
    options: Option<BTreeMap<String, String>>,
}

/// Reports over the connection of a session. Never returns, so that a failure does not end the
/// session.
pub(crate) async fn report(session: Channel, executor: &dyn Executor) {
    let mut client = VolumesClient::new(session);
    let mut sent: Option<(ReportVolumesRequest, Instant)> = None;
    loop {
        let inventory = match timeout(LIST_TIMEOUT, list(executor)).await {
            Ok(Ok(inventory)) => Some(ReportVolumesRequest {
                disk_full: executor.is_disk_full(),
                ..inventory
            }),
            // This executor has no engine.
            Ok(Err(ExecError::Rejected(_))) => return std::future::pending().await,
            Ok(Err(_)) | Err(_) => None,
        };
        let is_known = |new: &ReportVolumesRequest| {
            (sent.as_ref()).is_some_and(|(old, at)| old == new && at.elapsed() < REFRESH_PERIOD)
        };
        if let Some(inventory) = inventory.filter(|new| !is_known(new)) {
            match client.report(inventory.clone()).await {
                Ok(_) => sent = Some((inventory, Instant::now())),
                // The leader runs an older version. A leader change starts a new session.
                Err(status) if status.code() == Code::Unimplemented => {
                    return std::future::pending().await;
                }
                Err(status) => tracing::debug!(error = status.message(), "cannot report volumes"),
            }
        }
        sleep(POLL_PERIOD).await;
    }
}

async fn list(executor: &dyn Executor) -> Result<ReportVolumesRequest, ExecError> {
    let request = EngineRequest {
        method: "GET".to_owned(),
        operation: "volumes".to_owned(),
        api_minor: API_MINOR,
        ..EngineRequest::default()
    };
    let failed = |why: &dyn std::fmt::Display| ExecError::Retry(format!("list volumes: {why}"));
    let mut call = executor.request(None, request).await?;
    let ended = call.input.send(CommandInput::End).await;
    ended.map_err(|error| failed(&error))?;
    let mut body = Vec::new();
    while let Some(output) = call.output.recv().await {
        match output.map_err(|error| failed(&error))? {
            CommandOutput::Answer(200, _) | CommandOutput::Taken => {}
            CommandOutput::Answer(status, _) => return Err(failed(&status)),
            CommandOutput::Data(_, data) => body.extend_from_slice(&data),
            CommandOutput::Exit(_) => break,
        }
    }
    inventory(&body).map_err(|error| failed(&error))
}

/// Reads the engine's list of volumes.
fn inventory(body: &[u8]) -> serde_json::Result<ReportVolumesRequest> {
    let listing: Listing = serde_json::from_slice(body)?;
    let mut volumes = listing.volumes.unwrap_or_default();
    volumes.retain(|v| v.name.len() <= VOLUME_NAME_BYTES_MAX && !is_anonymous(&v.name));
    volumes.sort_by(|a, b| a.name.cmp(&b.name));
    let mut report = ReportVolumesRequest::default();
    for volume in volumes.into_iter().take(INVENTORY_NAMES_MAX) {
        match volume.driver == "local" && volume.options.is_none_or(|all| all.is_empty()) {
            true => report.local.push(volume.name),
            false => report.shared.push(volume.name),
        }
    }
    Ok(report)
}

fn is_anonymous(name: &str) -> bool {
    name.len() == ANONYMOUS_NAME_LEN && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn named_volumes_are_sorted_into_local_and_shared_ones() {
        let body = json!({"Volumes": [
            {"Name": "pg", "Driver": "local", "Options": null},
            {"Name": "cache", "Driver": "local", "Options": {}},
            {"Name": "media", "Driver": "local", "Options": {"type": "nfs"}},
            {"Name": "block", "Driver": "rexray:latest"},
            {"Name": "0f".repeat(32), "Driver": "local"},
        ]});
        let report = inventory(body.to_string().as_bytes()).unwrap();
        assert_eq!(report.local, ["cache", "pg"]);
        assert_eq!(report.shared, ["block", "media"]);
    }

    #[test]
    fn an_engine_without_volumes_reports_none_and_a_truncated_answer_is_an_error() {
        let none = inventory(br#"{"Volumes": null, "Warnings": null}"#);
        assert_eq!(none.unwrap(), ReportVolumesRequest::default());
        assert!(inventory(br#"{"Volumes": [{"Name": "pg""#).is_err());
    }
}
