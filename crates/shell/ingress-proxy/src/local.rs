//! The tasks of this node: their connections, and the exact number of their open requests.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Response;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::request::Parts;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use ingress_routes::{Cause, LocalTask, Upstream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::body::Body;
use crate::h2_pool::{H2Pool, Server, StreamSlot};
use crate::relay::StreamEnd;
use crate::upstream::{self, Sender};
use crate::{headers, lock};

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
    /// Counts the open requests through its reference count: each request holds a clone. Canceling
    /// it ends their idle streams.
    requests: Arc<CancellationToken>,
    ends_idle_streams: bool,
}

struct Port {
    address: SocketAddr,
    idle: Mutex<Vec<(http1::SendRequest<Body>, Instant)>>,
    h2c: H2Pool,
}

/// An open request, for which a drain waits.
pub(crate) struct Lease {
    port: Arc<Port>,
    request: Arc<CancellationToken>,
    _stream: Option<StreamSlot>,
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
    pub(crate) fn set(&self, reachable: &Reachable, table: &BTreeMap<String, LocalTask>) {
        let mut tasks = lock(&self.0);
        tasks.retain(|id, task| {
            if !reachable.contains_key(id) {
                task.ports.clear();
            }
            !task.ports.is_empty() || task.open() > 0
        });
        for (id, (ip, numbers)) in reachable {
            let task = tasks.entry(id.clone()).or_default();
            task.ends_idle_streams = table.get(id).is_some_and(|task| task.ends_idle_streams);
            let ports = &mut task.ports;
            ports.retain(|number, port| numbers.contains(number) && port.address.ip() == *ip);
            for &number in numbers {
                ports.entry(number).or_insert_with(|| {
                    Arc::new(Port {
                        address: SocketAddr::new(*ip, number),
                        idle: Mutex::default(),
                        h2c: H2Pool::default(),
                    })
                });
            }
        }
    }

    /// Refuses new requests for a task, and returns the number of open ones.
    pub(crate) fn drain(&self, task: &str) -> usize {
        lock(&self.0).get_mut(task).map_or(0, |task| {
            task.ports.clear();
            if task.ends_idle_streams {
                task.requests.cancel();
            }
            task.open()
        })
    }

    /// Closes the connections that are too old to be reused.
    pub(crate) fn sweep(&self) {
        for port in lock(&self.0).values().flat_map(|task| task.ports.values()) {
            lock(&port.idle).retain(|(_, since)| since.elapsed() < REUSE_TIME_MAX);
            port.h2c.shrink();
        }
    }

    fn lease(&self, task: &str, port: u16) -> Option<Lease> {
        let tasks = lock(&self.0);
        let task = tasks.get(task)?;
        Some(Lease {
            port: task.ports.get(&port)?.clone(),
            request: task.requests.clone(),
            _stream: None,
        })
    }

    /// Accepts a request for a task, unless the task is unknown, drains or cannot be reached.
    pub(crate) async fn admit(&self, task: &str, to: Upstream) -> Result<Admission, Cause> {
        let mut lease = self.lease(task, to.port).ok_or(Cause::NotAccepting)?;
        let port = &lease.port;
        let address = port.address;
        let connect = async move {
            let connected = upstream::connect(address).await;
            connected.map_err(|_| Cause::TaskUnreachable)
        };
        let sender = if to.h2c {
            let (sender, stream) = port.h2c.get(connect, Server::Task).await?;
            lease._stream = Some(stream);
            sender
        } else if let Some(sender) = port.reuse() {
            Sender::Http1(sender)
        } else if ingress_routes::console::is_task(task) {
            upstream::http1(crate::console::connect().await?).await?
        } else {
            upstream::http1(connect.await?).await?
        };
        Ok(Admission { lease, sender })
    }
}

impl Lease {
    pub(crate) fn stream_end(&self) -> StreamEnd {
        StreamEnd::IdleAfter(CancellationToken::clone(&self.request))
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
    ) -> Result<(Response<Incoming>, Lease), Cause> {
        let has_body = !body.is_end_stream();
        let has_login = headers::has_connection_login(&head.headers, AUTHORIZATION);
        let response = self.sender.send(head, body).await?;
        // A server that rejects or redirects a request may leave its body unread, and then close
        // the connection without notice.
        let may_close = has_body && response.status().as_u16() >= 300;
        // The next client on this connection would inherit the login.
        let has_login =
            has_login || headers::has_connection_login(response.headers(), WWW_AUTHENTICATE);
        if let Sender::Http1(sender) = self.sender
            && !may_close
            && !has_login
        {
            tokio::spawn(self.lease.port.clone().keep(sender));
        }
        Ok((response, self.lease))
    }
}
