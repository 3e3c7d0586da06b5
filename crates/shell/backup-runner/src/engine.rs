//! What operations ask of the node's Docker Engine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use executor::{CommandInput, CommandOutput, EngineRequest, Executor};
use serde::Deserialize;
use serde_json::json;

use crate::disk::DATA;
use crate::error::{Context, Result};

/// The oldest version of the Engine API that is supported is 1.41.
const API_MINOR: u32 = 41;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Volume {
    driver: String,
    options: Option<BTreeMap<String, String>>,
    mountpoint: PathBuf,
}

/// A container that is running or paused.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) state: String,
    labels: Option<BTreeMap<String, String>>,
    mounts: Option<Vec<Mount>>,
}

#[derive(Debug, Deserialize)]
struct Mount {
    #[serde(rename = "Name", default)]
    name: String,
    #[serde(rename = "RW", default)]
    is_writable: bool,
}

impl Container {
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels.as_ref()?.get(key).map(String::as_str)
    }

    /// Whether it can change the volume now.
    pub(crate) fn writes(&self, volume: &str) -> bool {
        self.state == "running" && self.may_write(volume)
    }

    /// Whether it can change the volume unless it is paused.
    pub(crate) fn may_write(&self, volume: &str) -> bool {
        let mut mounts = self.mounts.iter().flatten();
        mounts.any(|mount| mount.name == volume && mount.is_writable)
    }
}

/// The engine of this node.
#[derive(Debug, Clone)]
pub(crate) struct Engine(pub(crate) Arc<dyn Executor>);

impl Engine {
    /// The directory with the files of a local volume; `None` if there is no such volume.
    pub(crate) async fn volume(&self, name: &str) -> Result<Option<PathBuf>> {
        let answer = self.call("GET", &format!("volumes/{name}"), "").await?;
        answer.map(|body| directory(name, &body)).transpose()
    }

    /// The same for a volume that is created if there is none.
    pub(crate) async fn create_volume(&self, name: &str) -> Result<PathBuf> {
        let body = json!({"Name": name, "Driver": "local"}).to_string();
        let answer = self.call("POST", "volumes/create", &body).await?;
        directory(name, &answer.unwrap_or_default())
    }

    pub(crate) async fn remove_volume(&self, name: &str) -> Result<()> {
        let path = format!("volumes/{name}");
        self.call("DELETE", &path, "").await.map(drop)
    }

    /// The containers that have a volume mounted now.
    pub(crate) async fn users(&self, volume: &str) -> Result<Vec<Container>> {
        // {"volume":["NAME"]}. A volume's name needs no escaping.
        let path = format!("containers/json?filters=%7B%22volume%22%3A%5B%22{volume}%22%5D%7D");
        let body = self.call("GET", &path, "").await?.unwrap_or_default();
        serde_json::from_slice(&body).cannot("read the list of containers")
    }

    pub(crate) async fn pause(&self, container: &str) -> Result<()> {
        let path = format!("containers/{container}/pause");
        self.call("POST", &path, "").await.map(drop)
    }

    /// Resumes a container, unless it is not paused.
    pub(crate) async fn resume(&self, container: &str) -> Result<()> {
        let path = format!("containers/{container}/unpause");
        let Err(error) = self.call("POST", &path, "").await else {
            return Ok(());
        };
        let path = format!("containers/{container}/json");
        let body = self.call("GET", &path, "").await?.unwrap_or_default();
        let found: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        match found["State"]["Paused"] == true {
            true => Err(error),
            false => Ok(()),
        }
    }

    /// The body of a successful answer; `None` if the object does not exist.
    async fn call(&self, method: &str, path: &str, body: &str) -> Result<Option<Vec<u8>>> {
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(method, path, body)).await;
        let answer = answer.unwrap_or_else(|_| Err("it does not answer".to_owned()));
        match answer.cannot("use the Docker Engine")? {
            (200..300, body) => Ok(Some(body)),
            (404, _) => Ok(None),
            (_, body) => {
                let refusal: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                let why = refusal["message"].as_str().unwrap_or("no reason given");
                Err(format!("the Docker Engine refused: {why}"))
            }
        }
    }

    async fn exchange(&self, method: &str, path: &str, body: &str) -> Result<(u16, Vec<u8>)> {
        let (operation, query) = path.split_once('?').unwrap_or((path, ""));
        let request = EngineRequest {
            method: method.to_owned(),
            operation: operation.to_owned(),
            query: query.to_owned(),
            headers: vec![
                ("content-type".to_owned(), "application/json".to_owned()),
                ("content-length".to_owned(), body.len().to_string()),
            ],
            api_minor: API_MINOR,
        };
        let call = self.0.request(None, request).await;
        let mut call = call.map_err(|error| error.to_string())?;
        let data = (!body.is_empty()).then(|| CommandInput::Data(body.to_owned().into()));
        for input in data.into_iter().chain([CommandInput::End]) {
            let _the_output_says_why = call.input.send(input).await;
        }
        let mut answer = (0, Vec::new());
        while let Some(output) = call.output.recv().await {
            match output.map_err(|error| error.to_string())? {
                CommandOutput::Answer(status, _) => answer.0 = status,
                CommandOutput::Data(_, data) => answer.1.extend_from_slice(&data),
                CommandOutput::Taken => {}
                CommandOutput::Exit(_) => return Ok(answer),
            }
        }
        Err("its answer broke off".to_owned())
    }
}

fn directory(name: &str, body: &[u8]) -> Result<PathBuf> {
    let volume: Volume = serde_json::from_slice(body).cannot("read the engine's volume")?;
    if volume.driver != "local" || volume.options.is_some_and(|all| !all.is_empty()) {
        return Err(format!(
            "volume {name:?} belongs to a plugin or has driver options\nhint: back up such a \
             volume where it is stored"
        ));
    }
    let path = volume.mountpoint;
    match path.ends_with(DATA) && path.is_dir() {
        true => Ok(path),
        false => Err(format!(
            "cannot access {}\nhint: swarmd must run as root on the machine of its Docker Engine",
            path.display()
        )),
    }
}
