//! An Engine API client that sends the same requests as the Docker CLI.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use http::{Method, Request, header};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::UnixStream;

/// The interval at which the Docker CLI polls a service.
const POLL_PERIOD: Duration = Duration::from_millis(200);

/// How long the Docker CLI keeps polling after all tasks are running.
const MONITOR: Duration = Duration::from_secs(5);

/// Longest wait for the tasks of a service.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// One connection to an Engine API socket.
pub(super) struct Client(SendRequest<String>);

impl Client {
    pub(super) async fn connect(socket: &Path) -> anyhow::Result<Self> {
        let stream = UnixStream::connect(socket).await;
        let stream = stream.with_context(|| format!("connect to {}", socket.display()))?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    async fn send(&mut self, method: Method, path: &str, body: String) -> anyhow::Result<Incoming> {
        let request = Request::builder()
            .method(method)
            .uri(format!("/v1.41{path}"))
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json");
        self.0.ready().await?;
        let answer = self.0.send_request(request.body(body)?).await?;
        let status = answer.status();
        ensure!(status.is_success(), "{path}: {status}");
        Ok(answer.into_body())
    }

    /// Sends a GET request and returns the response body.
    pub(super) async fn get(&mut self, path: &str) -> anyhow::Result<Bytes> {
        let body = self.send(Method::GET, path, String::new()).await?;
        Ok(body.collect().await?.to_bytes())
    }

    /// Discards the response body to save CPU, because this client shares a machine with managers.
    async fn get_and_discard(&mut self, path: &str) -> anyhow::Result<()> {
        let mut body = self.send(Method::GET, path, String::new()).await?;
        while body.frame().await.transpose()?.is_some() {}
        Ok(())
    }

    /// Creates a service and returns its ID.
    pub(super) async fn create(&mut self, name: &str, replicas: usize) -> anyhow::Result<String> {
        let spec = json!({
            "Name": name,
            "TaskTemplate": {"ContainerSpec": {"Image": "pretended", "Args": ["sleep", "100000"]}},
            "Mode": {"Replicated": {"Replicas": replicas}},
        });
        let created = self.send(Method::POST, "/services/create", spec.to_string());
        let created: Value = serde_json::from_slice(&created.await?.collect().await?.to_bytes())?;
        let id = created["ID"].as_str().context("read the new service's id")?;
        Ok(id.to_owned())
    }

    /// Waits for a service as `docker service create` does. Returns the number of polls.
    pub(super) async fn wait(&mut self, id: &str, replicas: usize) -> anyhow::Result<u32> {
        let filters = json!({"service": {id: true}, "_up-to-date": {"true": true}}).to_string();
        let escaped: String = filters.bytes().map(|b| format!("%{b:02X}")).collect();
        let (start, mut converged, mut polls) = (Instant::now(), None::<Instant>, 0);
        while converged.is_none_or(|since| since.elapsed() < MONITOR) {
            ensure!(start.elapsed() < WAIT_MAX, "the tasks of {id} do not run");
            self.get_and_discard(&format!("/services/{id}?insertDefaults=false")).await?;
            let tasks = self.get(&format!("/tasks?filters={escaped}")).await?;
            self.get_and_discard("/nodes").await?;
            let tasks: Vec<Value> = serde_json::from_slice(&tasks)?;
            let running = tasks.iter().filter(|t| t["Status"]["State"] == "running");
            if running.count() == replicas {
                converged.get_or_insert_with(Instant::now);
            }
            polls += 1;
            tokio::time::sleep(POLL_PERIOD).await;
        }
        Ok(polls)
    }
}
