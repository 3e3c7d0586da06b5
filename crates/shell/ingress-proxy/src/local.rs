//! The tasks of this node: their connections, and the exact number of their open requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Response;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::request::Parts;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use ingress_routes::{Cause, LocalTask, Upstream};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::body::Body;
use crate::h2_pool::{H2Pool, Server, StreamSlot};
use crate::relay::StreamEnd;
use crate::upstream::{self, Sender};
use crate::workers::{WORKERS_MAX, WorkerId};
use crate::{headers, lock, task_tls};

/// How long an idle connection is reused. A server that closes one just as a request is sent breaks
/// that request, and common servers close theirs after two seconds or more.
const REUSE_TIME_MAX: Duration = Duration::from_secs(1);

/// Idle connections of one worker to one port of a task.
const IDLE_MAX: usize = 128;

/// The addresses and the routed ports of tasks, by task ID.
pub(crate) type Reachable = BTreeMap<String, (IpAddr, BTreeSet<u16>)>;

/// The tasks of this node.
#[derive(Default)]
pub(crate) struct LocalTasks(Mutex<BTreeMap<String, Task>>);

#[derive(Default)]
struct Task {
    /// Empty once the task takes no new requests.
    ports: BTreeMap<u16, Arc<Port>>,
    /// Counts the open requests through its reference count: each request holds a clone. Canceling
    /// it ends their idle streams.
    requests: Arc<CancellationToken>,
    ends_idle_streams: bool,
}

struct Port {
    address: SocketAddr,
    /// By the worker that drives the connections.
    idle: [Mutex<Vec<Reusable>>; WORKERS_MAX],
    h2c: H2Pool,
}

/// An HTTP/1.1 connection that may carry another request.
struct Reusable {
    sender: http1::SendRequest<Body>,
    has_tls: bool,
    worker: WorkerId,
    /// When its last response began. The task's idle timer started no earlier.
    used_at: Instant,
}

impl Reusable {
    fn is_fresh(&self) -> bool {
        !self.sender.is_closed() && self.used_at.elapsed() < REUSE_TIME_MAX
    }
}

/// An open request, for which a drain waits.
pub(crate) struct Lease {
    port: Arc<Port>,
    request: Arc<CancellationToken>,
    _stream: Option<StreamSlot>,
    /// Returns to the pool when the response has ended.
    connection: Option<Reusable>,
}

/// A request that a task's node has accepted, with a connection to the task.
pub(crate) struct Admission {
    lease: Lease,
    sender: Sender,
    has_tls: bool,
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

        // A task that has left the table stays known until its last request has ended.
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
                ports.entry(number).or_insert_with(|| Port::new(SocketAddr::new(*ip, number)));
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
            for idle in &port.idle {
                lock(idle).retain(Reusable::is_fresh);
            }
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
            connection: None,
        })
    }

    /// Accepts a request for a task, unless the task is unknown, drains or cannot be reached.
    pub(crate) async fn admit(&self, task: &str, to: Upstream) -> Result<Admission, Cause> {
        let mut lease = self.lease(task, to.port).ok_or(Cause::NotAccepting)?;
        let port = &lease.port;
        let address = port.address;

        let sender = if to.h2c {
            let (sender, stream) = port.h2c.get(connect(address), Server::Task).await?;
            lease._stream = Some(stream);
            sender
        } else if let Some(sender) = port.reuse(to.tls) {
            Sender::Http1(sender)
        } else {
            // Boxed, so that the future of every request is not as large as a handshake.
            Box::pin(connect_http1(task, address, to.tls)).await?
        };
        Ok(Admission { lease, sender, has_tls: to.tls })
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, Cause> {
    let connected = upstream::connect(address).await;
    connected.map_err(|_| Cause::TaskUnreachable)
}

async fn connect_http1(task: &str, address: SocketAddr, has_tls: bool) -> Result<Sender, Cause> {
    if ingress_routes::console::is_task(task) {
        return upstream::http1(crate::console::connect().await?).await;
    }
    let stream = connect(address).await?;
    if !has_tls {
        return upstream::http1(stream).await;
    }
    let stream = Box::pin(task_tls::connect_to_task(stream)).await;
    upstream::http1(stream.map_err(|_| Cause::NotTls)?).await
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take().filter(Reusable::is_fresh) {
            let mut idle = lock(&self.port.idle[connection.worker.index()]);
            if idle.len() < IDLE_MAX {
                idle.push(connection);
            }
        }
    }
}

impl Lease {
    pub(crate) fn stream_end(&self) -> StreamEnd {
        StreamEnd::IdleAfter(CancellationToken::clone(&self.request))
    }
}

impl Port {
    fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self { address, idle: Default::default(), h2c: H2Pool::default() })
    }

    /// Takes this worker's newest connection that has finished its last exchange.
    fn reuse(&self, has_tls: bool) -> Option<http1::SendRequest<Body>> {
        let mut idle = lock(&self.idle[WorkerId::current().index()]);
        let index = idle.iter().rposition(|connection| {
            connection.has_tls == has_tls && connection.sender.is_ready() && connection.is_fresh()
        })?;
        Some(idle.remove(index).sender)
    }
}

impl Admission {
    /// Sends the request. The lease must be kept until the response has ended.
    pub(crate) async fn send(
        mut self,
        head: Box<Parts>,
        body: Body,
    ) -> Result<(Response<Incoming>, Lease), Cause> {
        let has_body = !body.is_end_stream();
        let sends_login = headers::has_connection_login(&head.headers, AUTHORIZATION);
        let response = self.sender.send(head, body).await?;

        // A server that rejects or redirects a request may leave its body unread, and then close
        // the connection without notice.
        let may_close = has_body && response.status().as_u16() >= 300;
        // The next client on this connection would inherit the login.
        let has_login =
            sends_login || headers::has_connection_login(response.headers(), WWW_AUTHENTICATE);
        if let Sender::Http1(sender) = self.sender
            && !may_close
            && !has_login
        {
            self.lease.connection = Some(Reusable {
                sender,
                has_tls: self.has_tls,
                worker: WorkerId::current(),
                used_at: Instant::now(),
            });
        }
        Ok((response, self.lease))
    }
}
