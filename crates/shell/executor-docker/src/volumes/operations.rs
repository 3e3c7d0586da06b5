//! Implements [`Volumes`] with the Engine API.
//!
//! Responses are parsed into small types of our own, so that an unexpected value in an unused
//! field cannot fail a backup.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use executor::{
    BoxFuture, ExecError, InnerVolume, LABEL_SERVICE_NAME, LABEL_TASK_ID, Volume, VolumeStorage,
    VolumeUser, Volumes,
};
use http::{Method, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use types::Labels;
use types::host_path::{contains, device, is_in_memory};

use super::host_path::{Aliases, without_deleted};
use super::{LOCAL_DRIVER, is_anonymous};
use crate::engine::{API_MIN, ApiVersion, Engine};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeList {
    volumes: Option<Vec<EngineVolume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EngineVolume {
    name: String,
    driver: String,
    options: Option<Labels>,
    #[serde(default)]
    mountpoint: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    state: String,
    labels: Option<Labels>,
    mounts: Option<Vec<Mount>>,
}

#[derive(Deserialize)]
struct Mount {
    #[serde(rename = "Name", default)]
    name: String,
    #[serde(rename = "Source", default)]
    source: String,
    #[serde(rename = "Destination", default)]
    target: String,
    #[serde(rename = "RW", default)]
    is_writable: bool,
}

impl EngineVolume {
    fn into_volume(self) -> Volume {
        let options = self.options.unwrap_or_default();
        let storage = if self.driver != LOCAL_DRIVER {
            VolumeStorage::External
        } else if options.is_empty() {
            VolumeStorage::Local(self.mountpoint.clone())
        } else if let Some(path) = device(&options)
            && let Some(home) = self.mountpoint.parent()
        {
            VolumeStorage::HostPath { path: path.into(), home: home.into() }
        } else if is_in_memory(&options) {
            VolumeStorage::Memory
        } else {
            VolumeStorage::External
        };

        Volume { name: self.name, storage }
    }
}

impl Container {
    /// Returns the container as a user of a volume, if one of its mounts is that volume.
    fn into_user(self, is_volume: impl Fn(&Mount) -> bool) -> Option<VolumeUser> {
        let mut labels = self.labels.unwrap_or_default();
        let (mounts, others): (Vec<_>, Vec<_>) =
            self.mounts.unwrap_or_default().into_iter().partition(is_volume);

        let is_disposable = labels.get(types::image_volume::LABEL).is_some_and(|v| v == "false");
        let is_inside = |inner: &Mount| {
            mounts.iter().any(|outer| outer.is_writable && contains(&outer.target, &inner.target))
        };
        let inner_volumes = others
            .into_iter()
            .filter(|mount| !is_disposable && is_anonymous(&mount.name) && is_inside(mount))
            .map(|mount| InnerVolume { target: mount.target, directory: mount.source.into() })
            .collect();

        (!mounts.is_empty()).then(|| VolumeUser {
            id: self.id,
            task: labels.get(LABEL_TASK_ID).and_then(|id| id.parse().ok()),
            service_name: labels.remove(LABEL_SERVICE_NAME),
            is_running: self.state == "running",
            can_write: mounts.iter().any(|mount| mount.is_writable),
            inner_volumes,
        })
    }
}

impl Volumes for Engine {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Volume>, ExecError>> {
        Box::pin(async move {
            let body = Call::new(Method::GET, "volumes").send(self).await?;
            without_deleted(parse_list(&body.unwrap_or_default())?).await
        })
    }

    fn unnamed_image_volumes(&self) -> BoxFuture<'_, Result<Vec<String>, ExecError>> {
        Box::pin(super::unnamed::future_names(self))
    }

    fn has_files<'a>(&'a self, path: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(super::host_path::has_files(path.to_owned()))
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.new_volumes.notified())
    }

    fn inspect<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, ExecError>> {
        Box::pin(async move {
            let call = Call::new(Method::GET, format!("volumes/{name}"));
            let body = call.send(self).await?;
            body.map(|body| parse_volume(&body)).transpose()
        })
    }

    fn create<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Volume, ExecError>> {
        Box::pin(async move { self.create_with_options(name, &Labels::new()).await })
    }

    fn create_with_options<'a>(
        &'a self,
        name: &'a str,
        options: &'a Labels,
    ) -> BoxFuture<'a, Result<Volume, ExecError>> {
        Box::pin(async move {
            let call = Call {
                body: json!({"Name": name, "Driver": LOCAL_DRIVER, "DriverOpts": options}),
                ..Call::new(Method::POST, "volumes/create")
            };
            parse_volume(&call.send(self).await?.unwrap_or_default())
        })
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        let call = Call::new(Method::DELETE, format!("volumes/{name}"));
        Box::pin(async move { call.send(self).await.map(drop) })
    }

    fn users<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<VolumeUser>, ExecError>> {
        Box::pin(async move {
            let aliases = match Volumes::inspect(self, name).await?.map(|volume| volume.storage) {
                Some(VolumeStorage::HostPath { path, .. }) => Some(Aliases::of(path).await?),
                _ => None,
            };

            // The engine cannot filter by the source of a bind mount.
            let filter = if aliases.is_some() { json!({}) } else { json!({"volume": [name]}) };
            let filters: String =
                form_urlencoded::byte_serialize(filter.to_string().as_bytes()).collect();
            let call = Call {
                query: format!("filters={filters}"),
                ..Call::new(Method::GET, "containers/json")
            };
            let body = call.send(self).await?.unwrap_or_default();
            let containers: Vec<Container> = parse("the list of containers", &body)?;

            let is_volume = |mount: &Mount| {
                let binds = |path: &Aliases| path.are_used_by(&mount.source, mount.is_writable);
                mount.name == name || aliases.as_ref().is_some_and(binds)
            };
            Ok(containers
                .into_iter()
                .filter_map(|container| container.into_user(is_volume))
                .collect())
        })
    }

    fn pause<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        let call = Call::new(Method::POST, format!("containers/{container}/pause"));
        Box::pin(async move { call.send(self).await.map(drop) })
    }

    fn resume<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async move {
            let call = Call::new(Method::POST, format!("containers/{container}/unpause"));
            let Err(error) = call.send(self).await else {
                return Ok(());
            };
            // The call also fails for a container that is not paused.
            if is_paused(self, container).await? { Err(error) } else { Ok(()) }
        })
    }
}

async fn is_paused(engine: &Engine, container: &str) -> Result<bool, ExecError> {
    let call = Call::new(Method::GET, format!("containers/{container}/json"));
    let body = call.send(engine).await?.unwrap_or_default();
    let inspection: Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(inspection["State"]["Paused"] == true)
}

/// One request to the engine.
struct Call {
    method: Method,
    path: String,
    query: String,
    body: Value,
}

impl Call {
    fn new(method: Method, path: impl Into<String>) -> Self {
        Self { method, path: path.into(), query: String::new(), body: Value::Null }
    }

    /// Returns the body of a successful response, or `None` if the object does not exist.
    async fn send(self, engine: &Engine) -> Result<Option<Bytes>, ExecError> {
        let response = with_timeout(self.exchange(engine)).await?;
        match response.status() {
            status if status.is_success() => Ok(Some(response.into_body())),
            StatusCode::NOT_FOUND => Ok(None),
            _ => {
                let message = engine_client::error_message(response.body());
                let why = message.as_deref().unwrap_or("no reason given");
                Err(ExecError::rejected(format!("the Docker Engine refused: {why}")))
            }
        }
    }

    async fn exchange(self, engine: &Engine) -> Result<Response<Bytes>, ExecError> {
        // A name must not be able to turn the path into that of a different object.
        executor::check_node_request(self.method.as_str(), &self.path)?;
        let ApiVersion(major, minor) = API_MIN.max(engine.quirks().api_min);
        let uri = format!("/v{major}.{minor}/{}?{}", self.path, self.query);
        let response = engine.address.call(self.method, &uri, &self.body).await;
        response.map_err(|error| engine.no_response(&error))
    }
}

/// Applies the timeout and the error prefix of volume operations to a request or a connection
/// attempt.
pub(crate) async fn with_timeout<T>(
    attempt: impl Future<Output = Result<T, ExecError>>,
) -> Result<T, ExecError> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, attempt)
        .await
        .unwrap_or_else(|_| Err(ExecError::retry("it does not answer")));

    result.map_err(|error| {
        let message = format!("cannot use the Docker Engine: {error}");
        if error.is_temporary() { ExecError::Retry(message) } else { ExecError::Rejected(message) }
    })
}

fn parse<T: DeserializeOwned>(what: &str, body: &[u8]) -> Result<T, ExecError> {
    serde_json::from_slice(body)
        .map_err(|error| ExecError::retry(format!("cannot read {what}: {error}")))
}

fn parse_volume(body: &[u8]) -> Result<Volume, ExecError> {
    parse("the engine's volume", body).map(EngineVolume::into_volume)
}

fn parse_list(body: &[u8]) -> Result<Vec<Volume>, ExecError> {
    let list: VolumeList = parse("the list of volumes", body)?;
    let volumes = list.volumes.into_iter().flatten();
    let named = volumes.filter(|volume| !is_anonymous(&volume.name));
    Ok(named.map(EngineVolume::into_volume).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_named_volumes_and_omits_anonymous_ones() {
        let body = json!({"Volumes": [
            {"Name": "pg", "Driver": "local", "Options": null, "Mountpoint": "/pg/_data"},
            {"Name": "cache", "Driver": "local", "Options": {}, "Mountpoint": "/cache/_data"},
            {"Name": "media", "Driver": "local", "Options": {"type": "nfs"}},
            {"Name": "sock", "Driver": "local", "Options": {"type": "tmpfs", "device": "tmpfs"}},
            {"Name": "db", "Driver": "local", "Mountpoint": "/db/_data",
             "Options": {"type": "none", "o": "rw,bind", "device": "/srv/db"}},
            {"Name": "block", "Driver": "rexray:latest"},
            {"Name": "0f".repeat(32), "Driver": "local"},
        ]});
        let (path, home) = ("/srv/db".into(), "/db".into());
        let expected = [
            ("pg", VolumeStorage::Local("/pg/_data".into())),
            ("cache", VolumeStorage::Local("/cache/_data".into())),
            ("media", VolumeStorage::External),
            ("sock", VolumeStorage::Memory),
            ("db", VolumeStorage::HostPath { path, home }),
            ("block", VolumeStorage::External),
        ];
        let expected = expected.map(|(name, storage)| Volume { name: name.into(), storage });
        assert_eq!(parse_list(body.to_string().as_bytes()).unwrap(), expected);
    }

    #[test]
    fn a_user_has_the_anonymous_volumes_inside_its_mount() {
        let anonymous = "0f".repeat(32);
        let container = json!({"Id": "c", "State": "running", "Mounts": [
            {"Name": "pg", "Destination": "/pg", "RW": true},
            {"Name": anonymous, "Source": "/inner/_data", "Destination": "/pg/data"},
            {"Name": anonymous, "Destination": "/pgx"},
            {"Name": "wal", "Destination": "/pg/wal"},
        ]});
        let container: Container = serde_json::from_value(container).unwrap();
        let user = container.into_user(|mount| mount.name == "pg").unwrap();
        let inner = InnerVolume { target: "/pg/data".into(), directory: "/inner/_data".into() };
        assert_eq!(user.inner_volumes, [inner]);
    }

    #[test]
    fn a_null_list_is_empty_and_a_truncated_list_is_an_error() {
        let none = parse_list(br#"{"Volumes": null, "Warnings": null}"#);
        assert_eq!(none.unwrap(), []);
        assert!(parse_list(br#"{"Volumes": [{"Name": "pg""#).is_err());
    }
}
