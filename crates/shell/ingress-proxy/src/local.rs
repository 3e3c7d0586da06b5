//! The tasks of this node: their connections, and the exact number of their open requests.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Response;
use http::request::Parts;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use ingress_routes::retry::Failure;
use tokio::time::Instant;

use crate::body::Body;
use crate::lock;
use crate::upstream::{self, Sender, SharedConnection};

/// How long an idle connection is reused. A server that closes one just as a request is sent breaks
/// that request, and common servers close theirs after two seconds or more.
const REUSE_TIME_MAX: Duration = Duration::from_secs(1);

/// Idle connections to one port of a task.
const IDLE_MAX: usize = 128;

/// The addresses and the routed ports of tasks, by task ID.
pub(crate) type Reachable = BTreeMap<String, (IpAddr, BTreeSet<u16>)>;

/// The tasks of this node.
#[derive(Default)]
pub(crate) struct LocalTasks(Mutex<HashMap<String, Task>>);

#[derive(Default)]
struct Task {
    /// Empty once the task takes no new requests.
    ports: HashMap<u16, Arc<Port>>,
    /// Counts the open requests through its reference count: each request holds a clone.
    requests: Arc<()>,
}

struct Port {
    address: SocketAddr,
    idle: Mutex<Vec<(http1::SendRequest<Body>, Instant)>>,
    h2c: SharedConnection,
}

/// An open request, for which a drain waits.
pub(crate) struct Lease {
    port: Arc<Port>,
    _request: Arc<()>,
}

/// A request that a task's node has accepted, with a connection to the task.
pub(crate) struct Admission {
    lease: Lease,
    sender: Sender,
}

impl Task {
    fn open(&self) -> usize {
        Arc::strong_count(&self.requests) - 1
    }
}

impl LocalTasks {
    /// Sets the tasks that take new requests.
    pub(crate) fn set(&self, reachable: &Reachable) {
        let mut tasks = lock(&self.0);
        tasks.retain(|id, task| {
            if !reachable.contains_key(id) {
                task.ports.clear();
            }
            !task.ports.is_empty() || task.open() > 0
        });
        for (id, (ip, numbers)) in reachable {
            let ports = &mut tasks.entry(id.clone()).or_default().ports;
            ports.retain(|number, port| numbers.contains(number) && port.address.ip() == *ip);
            for &number in numbers {
                ports.entry(number).or_insert_with(|| {
                    Arc::new(Port {
                        address: SocketAddr::new(*ip, number),
                        idle: Mutex::default(),
                        h2c: SharedConnection::default(),
                    })
                });
            }
        }
    }

    /// Refuses new requests for a task, and returns the number of open ones.
    pub(crate) fn drain(&self, task: &str) -> usize {
        lock(&self.0).get_mut(task).map_or(0, |task| {
            task.ports.clear();
            task.open()
        })
    }

    /// Closes the connections that are too old to be reused.
    pub(crate) fn sweep(&self) {
        for port in lock(&self.0).values().flat_map(|task| task.ports.values()) {
            lock(&port.idle).retain(|(_, since)| since.elapsed() < REUSE_TIME_MAX);
        }
    }

    fn lease(&self, task: &str, port: u16) -> Option<Lease> {
        let tasks = lock(&self.0);
        let task = tasks.get(task)?;
        Some(Lease {
            port: task.ports.get(&port)?.clone(),
            _request: task.requests.clone(),
        })
    }

    /// Accepts a request for a task, unless the task is unknown, drains or cannot be reached.
    pub(crate) async fn admit(
        &self,
        task: &str,
        port: u16,
        h2c: bool,
    ) -> Result<Admission, Failure> {
        let lease = self.lease(task, port).ok_or(Failure::Unsent)?;
        let port = &lease.port;
        let sender = if h2c {
            Sender::Http2(port.h2c.get(upstream::connect(port.address), false).await?)
        } else if let Some(sender) = port.reuse() {
            Sender::Http1(sender)
        } else if ingress_routes::console::is_task(task) {
            upstream::http1(crate::console::connect().await?).await?
        } else {
            upstream::http1(upstream::connect(port.address).await?).await?
        };
        Ok(Admission { lease, sender })
    }
}

impl Port {
    fn reuse(&self) -> Option<http1::SendRequest<Body>> {
        let mut idle = lock(&self.idle);
        let mut newest_first = std::iter::from_fn(|| idle.pop());
        let usable = newest_first.find(|(s, at)| s.is_ready() && at.elapsed() < REUSE_TIME_MAX);
        usable.map(|(sender, _)| sender)
    }

    async fn keep(self: Arc<Self>, mut sender: http1::SendRequest<Body>) {
        if sender.ready().await.is_ok() {
            let mut idle = lock(&self.idle);
            if idle.len() < IDLE_MAX {
                idle.push((sender, Instant::now()));
            }
        }
    }
}

impl Admission {
    /// Sends the request. The lease must be kept until the response has ended.
    pub(crate) async fn send(
        mut self,
        head: Parts,
        body: Body,
    ) -> Result<(Response<Incoming>, Lease), Failure> {
        let has_body = !body.is_end_stream();
        let response = self.sender.send(head, body).await?;
        // A server that rejects or redirects a request may leave its body unread, and then close
        // the connection without notice.
        let may_close = has_body && response.status().as_u16() >= 300;
        if let Sender::Http1(sender) = self.sender
            && !may_close
        {
            tokio::spawn(self.lease.port.clone().keep(sender));
        }
        Ok((response, self.lease))
    }
}
