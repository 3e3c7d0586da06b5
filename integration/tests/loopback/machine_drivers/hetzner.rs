//! A mock of the part of Hetzner's API that `hcloud server` uses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::Result;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

#[derive(Default)]
pub(super) struct Project {
    /// By ID.
    pub servers: BTreeMap<String, Value>,
    pub limit: usize,
    /// The bodies of the requests that have created a server.
    pub orders: Vec<Value>,
}

pub(super) struct Hetzner {
    pub url: String,
    project: Arc<Mutex<Project>>,
    _runtime: Runtime,
}

impl Hetzner {
    pub(super) fn start() -> Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let url = format!("http://{}", listener.local_addr()?);
        let project = Arc::<Mutex<Project>>::default();

        let shared = project.clone();
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let project = shared.clone();
                let service = service_fn(move |request| serve(project.clone(), request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Self { url, project, _runtime: runtime })
    }

    pub(super) fn project(&self) -> MutexGuard<'_, Project> {
        lock(&self.project)
    }
}

fn lock(project: &Mutex<Project>) -> MutexGuard<'_, Project> {
    project.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

async fn serve(
    project: Arc<Mutex<Project>>,
    request: Request<Incoming>,
) -> Result<Response<String>> {
    let (head, body) = request.into_parts();
    let body = serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default();
    let answer = lock(&project).answer(head.method.as_str(), &head.uri, body);

    let status = if answer.get("error").is_some() { 403 } else { 200 };
    let response = Response::builder().status(status).header("content-type", "application/json");
    Ok(response.body(answer.to_string())?)
}

fn error(code: &str, message: &str) -> Value {
    json!({"error": {"code": code, "message": message}})
}

fn action() -> Value {
    json!({"id": 1, "status": "success", "progress": 100})
}

impl Project {
    fn answer(&mut self, method: &str, uri: &hyper::Uri, body: Value) -> Value {
        let path: Vec<_> = uri.path().split('/').skip(1).collect();
        match (method, &path[..]) {
            ("GET", [kind @ ("images" | "server_types" | "ssh_keys" | "networks")]) => {
                json!({*kind: [{"id": 7, "name": "known", "architecture": "x86"}]})
            }
            ("GET", ["actions", ..]) => json!({"action": action(), "actions": [action()]}),
            ("GET", ["servers"]) => {
                let query = uri.query().unwrap_or_default();
                let selected = self.servers.values().filter(|server| {
                    let tag = server["labels"]["swarmd-machine"].as_str().unwrap_or("none");
                    !query.contains("label_selector")
                        || query.contains(&format!("swarmd-machine%3D{tag}"))
                });
                json!({"servers": selected.collect::<Vec<_>>()})
            }
            ("POST", ["servers"]) => self.create(body),
            ("GET", ["servers", id]) => json!({"server": self.servers.get(*id)}),
            ("DELETE", ["servers", id]) => {
                self.servers.remove(*id);
                json!({"action": action()})
            }
            ("POST", ["servers", id, "actions", verb @ ("poweron" | "poweroff" | "shutdown")]) => {
                let status = if *verb == "poweron" { "running" } else { "off" };
                self.servers
                    .entry((*id).to_owned())
                    .and_modify(|server| server["status"] = status.into());
                json!({"action": action()})
            }
            _ => error("not_found", &format!("the mock lacks {method} {uri}")),
        }
    }

    pub(super) fn create(&mut self, order: Value) -> Value {
        if self.servers.values().any(|server| server["name"] == order["name"]) {
            return error("uniqueness_error", "server name is already used");
        }
        if self.servers.len() >= self.limit {
            return error("resource_limit_exceeded", "server limit reached");
        }

        let id = 100 + self.orders.len();
        let server = json!({
            "id": id,
            "name": order["name"],
            "labels": order["labels"],
            "status": "running",
            "public_net": {"ipv4": {"ip": format!("127.0.0.{id}")}},
        });
        self.orders.push(order);
        self.servers.insert(id.to_string(), server.clone());
        json!({"server": server, "action": action(), "next_actions": []})
    }
}
