//! The state of the engine, and how the API shows it.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value, json};
use tokio::sync::mpsc;

/// A container.
#[derive(Debug, Clone, Default)]
pub struct Container {
    /// Its id.
    pub id: String,
    /// Its name, without the slash.
    pub name: String,
    /// Its name before a rename that has not finished: lists show it first, inspections do not.
    pub old_name: Option<String>,
    /// `created`, `running`, `restarting` or `exited`.
    pub status: &'static str,
    /// Why its last start failed.
    pub error: String,
    /// The name of its restart policy.
    pub restart_policy: &'static str,
    /// Its labels.
    pub labels: Map<String, Value>,
    /// The settings of its endpoints, by the name of the network.
    pub networks: Map<String, Value>,
    /// The path of its `resolv.conf`.
    pub resolv_conf: String,
}

/// Everything that the engine knows.
#[derive(Debug, Default)]
pub struct Model {
    /// The containers, oldest first.
    pub containers: Vec<Container>,
    /// How many containers were ever created through the API.
    pub created: u64,
    /// The rows of `GET /volumes`.
    pub volumes: Vec<Value>,
    /// The open streams of events.
    pub(crate) listeners: Vec<mpsc::UnboundedSender<Value>>,
    /// The clients that wait for the removal of a container, with its id.
    pub(crate) waiters: Vec<(String, mpsc::UnboundedSender<Value>)>,
}

impl Container {
    /// A row of `GET /containers/json`.
    pub(crate) fn row(&self) -> Value {
        let names = self.old_name.iter().chain([&self.name]);
        json!({
            "Id": self.id,
            "Names": names.map(|name| format!("/{name}")).collect::<Vec<_>>(),
            "State": self.status,
            "Labels": self.labels,
            "NetworkSettings": {"Networks": self.networks},
        })
    }

    /// The answer to `GET /containers/ID/json`.
    pub(crate) fn inspection(&self) -> Value {
        json!({
            "Id": self.id,
            "Name": format!("/{}", self.name),
            "State": {
                "Status": self.status,
                "Running": self.is_running(),
                "Restarting": self.status == "restarting",
                "Error": self.error,
            },
            "Config": {"Labels": self.labels},
            "HostConfig": {"RestartPolicy": {"Name": self.restart_policy}},
            "NetworkSettings": {"Networks": self.networks},
            "ResolvConfPath": self.resolv_conf,
        })
    }

    /// Whether the container is running. As in Docker, this includes waiting for a restart.
    pub(crate) fn is_running(&self) -> bool {
        ["running", "restarting"].contains(&self.status)
    }
}

impl Model {
    /// The container with this id or name.
    pub fn find(&mut self, reference: &str) -> Option<&mut Container> {
        let mut all = self.containers.iter_mut();
        all.find(|c| c.id == reference || c.name == reference)
    }

    /// Whether a client follows the events.
    pub fn has_listeners(&self) -> bool {
        self.listeners.iter().any(|stream| !stream.is_closed())
    }

    /// Whether a client waits for the removal of a container.
    pub fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Sends an event to all open streams, whatever their filters. Later streams do not get it.
    pub fn publish(&mut self, kind: &str, action: &str, id: &str, attributes: &Value) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let event = json!({
            "Type": kind,
            "Action": action,
            "Actor": {"ID": id, "Attributes": attributes},
            "timeNano": u64::try_from(now.unwrap_or_default().as_nanos()).unwrap_or_default(),
        });
        self.listeners.retain(|stream| stream.send(event.clone()).is_ok());
    }

    /// Ends all streams of events, as a restart of the engine does.
    pub fn end_streams(&mut self) {
        self.listeners.clear();
    }
}
