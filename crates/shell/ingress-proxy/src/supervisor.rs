//! The daemon's side: starts, adopts, configures and replaces proxies. Everything here blocks.
//!
//! A proxy has the files `NAME.sock` and `NAME.pid` in one directory. `NAME` begins with the build
//! of its program. A proxy without a PID file is retired, and still finishes its requests.
//!
//! The daemon calls [`Supervisor::reconcile`] periodically. It retires the proxy of an older build
//! only after the new one has its table and its sockets. See `design/ingress.md`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ingress_routes::{KeyedChain, Table};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use socket2::{Domain, Socket, Type};

use crate::control::{self, CALL_TIMEOUT, Call, PING_TIMEOUT, Port, Reply};
use crate::launch::{PROGRAM, launch};
use crate::metrics::ProxyMetrics;
use crate::unix_socket::with_socket_path;
use crate::{port_owner, tls};

/// Connections that wait while no proxy accepts them. The kernel may allow fewer.
const BACKLOG: i32 = 4_096;

/// A proxy that has crashed this often within [`CRASH_WINDOW`] has a problem, which takes visitors
/// away from its node.
const CRASHES_MIN: usize = 3;
const CRASH_WINDOW: Duration = Duration::from_secs(60);

/// A proxy is reported after one unanswered call, but killed only after this many in a row, because
/// that ends its open connections.
const UNANSWERED_CALLS_MAX: u32 = 2;

/// Where a node's proxy listens.
#[derive(Debug, Clone, Copy)]
pub struct Addresses {
    /// The address for clients; the table has the ports.
    pub public: IpAddr,
    /// The address for other proxies.
    pub hop: SocketAddr,
}

/// The desired configuration of a node's proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    /// The leader's table.
    pub table: Arc<Table>,
    /// The addresses of the table's local tasks that take new requests.
    pub addresses: BTreeMap<String, IpAddr>,
    /// The network namespace of WireGuard, if the node has one.
    pub tunnel_namespace: Option<PathBuf>,
}

/// The status of a proxy, which the node reports to the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxyStatus {
    /// The fingerprint of its certificate for the hop.
    pub fingerprint: String,
    /// Errors with ports and certificates.
    pub problems: Vec<String>,
    /// The IDs of the nodes whose proxies it cannot reach.
    pub unreached: Vec<String>,
}

/// Keeps one current proxy running.
pub struct Supervisor {
    dir: PathBuf,
    addresses: Addresses,
    /// The prefix of this build's proxy names, made of the executable's size and modification time.
    pub(crate) build: String,
    /// Starts a proxy with its control socket, its PID file and the namespace of WireGuard.
    pub(crate) launch: fn(&Path, UnixListener, File, Option<&Path>) -> io::Result<()>,
    identity: Option<KeyedChain>,
    /// The daemon's copies of the listening sockets. They keep the ports open, so that connections
    /// queue while a crashed proxy is restarted.
    listeners: BTreeMap<Port, TcpListener>,
    /// Caches the processes that occupy needed ports, because finding one scans all processes.
    port_owners: BTreeMap<SocketAddr, Option<String>>,
    applied: Option<Applied>,
    /// When a proxy recently ended by itself.
    crashes: Vec<Instant>,
    /// The number of consecutive calls that a serving proxy has not answered.
    unanswered_calls: u32,
    /// The nodes that the serving proxy last said it cannot reach.
    unreached: Vec<String>,
    /// The proxy that has last asked for a successor.
    worn_out: Option<String>,
}

/// The configuration that the current proxy last received.
struct Applied {
    proxy: String,
    config: ProxyConfig,
    /// The errors that the proxy found in it.
    problems: Vec<String>,
}

/// The result of opening and closing ports.
struct Bound {
    has_changed: bool,
    /// Why some ports are not open.
    problems: Vec<String>,
}

fn call(
    dir: &Path,
    name: &str,
    call: &Call,
    sockets: &[BorrowedFd<'_>],
) -> io::Result<(Reply, Vec<OwnedFd>)> {
    let stream = with_socket_path(dir, name, UnixStream::connect)?;
    control::send(&stream, call, sockets)?;
    control::receive(&stream, if matches!(call, Call::Ping) { PING_TIMEOUT } else { CALL_TIMEOUT })
}

fn proxy_names(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let name = |file: fs::DirEntry| Some(file.file_name().to_str()?.strip_suffix(".sock")?.into());
    files.filter_map(name).collect()
}

fn pid_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.pid"))
}

/// Tells all proxies in `dir` to close their ports, finish their requests and exit.
pub fn retire_all(dir: &Path) {
    for name in proxy_names(dir) {
        let _already_retired = fs::remove_file(pid_file(dir, &name));
    }
}

/// Tells all proxies in `dir` to refuse new requests for a task, and returns the number of open
/// ones.
pub fn drain_task(dir: &Path, task: &str) -> usize {
    count_open(dir, &Call::Drain(task.to_owned()))
}

/// Tells all proxies in `dir` to close their present connections to a local address, each after its
/// open requests. Tunnels stay open.
pub fn close_connections(dir: &Path, address: IpAddr) {
    for name in proxy_names(dir) {
        let _it_may_just_end = call(dir, &name, &Call::CloseConnections(address), &[]);
    }
}

/// Returns whether a connection is still open after [`close_connections`].
pub fn has_closing_connections(dir: &Path, address: IpAddr) -> bool {
    count_open(dir, &Call::CountClosing(address)) > 0
}

/// Adds up the answers of all proxies. A running proxy that does not respond counts as one.
fn count_open(dir: &Path, question: &Call) -> usize {
    let open = |name: &String| match call(dir, name, question, &[]) {
        Ok((reply, _)) => reply.open,
        Err(error) => usize::from(!has_ended(&error)),
    };
    proxy_names(dir).iter().map(open).sum()
}

/// Collects and resets the metrics of all proxies in `dir` that respond.
pub fn take_metrics(dir: &Path) -> Vec<ProxyMetrics> {
    let take = |name: &String| Some(call(dir, name, &Call::TakeFigures, &[]).ok()?.0.figures);
    proxy_names(dir).iter().filter_map(take).collect()
}

fn has_ended(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
}

/// Returns whether a call timed out, or was closed without a reply because a thread is stuck.
fn is_unanswered(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::InvalidData)
}

/// Returns the process in a proxy's PID file, unless that is some other program.
fn process_of(dir: &Path, name: &str) -> Option<Pid> {
    let pid: i32 = fs::read_to_string(pid_file(dir, name)).ok()?.trim().parse().ok()?;
    let program = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    (program.trim_end().as_bytes() == crate::process::NAME.to_bytes()).then(|| Pid::from_raw(pid))
}

impl Supervisor {
    /// Creates a supervisor that runs the current executable with the argument `proxy`.
    pub fn new(dir: PathBuf, addresses: Addresses) -> Self {
        let program = fs::metadata(PROGRAM).map(|file| (file.len(), file.mtime()));
        let (size, time) = program.unwrap_or_default();
        Self {
            dir,
            addresses,
            build: format!("{size:x}.{time:x}-"),
            launch,
            identity: None,
            listeners: BTreeMap::new(),
            port_owners: BTreeMap::new(),
            applied: None,
            crashes: Vec::new(),
            unanswered_calls: 0,
            unreached: Vec::new(),
            worn_out: None,
        }
    }

    /// Closes the ports, and retires the proxy.
    pub fn stop(&mut self) {
        retire_all(&self.dir);

        // A proxy notices its retirement only a moment later, and a successor may need the ports.
        for name in proxy_names(&self.dir) {
            let _it_may_just_end = call(&self.dir, &name, &Call::Listen(Vec::new()), &[]);
        }
        self.listeners.clear();
        self.applied = None;
    }

    /// Adopts the sockets and the identity of a running proxy, and cleans up after proxies that
    /// have exited. Returns the names of the running ones, or fails if the serving one hangs.
    fn discover(&mut self) -> io::Result<Vec<String>> {
        let mut running = proxy_names(&self.dir);
        let mut failure = None;
        let mut hung = None;
        self.unreached.clear();

        running.retain(|name| {
            let is_serving = pid_file(&self.dir, name).exists();
            let adopts = self.identity.is_none() && is_serving;
            let request = if adopts { Call::Share } else { Call::Ping };
            match call(&self.dir, name, &request, &[]) {
                Ok((reply, sockets)) if adopts => {
                    self.identity = reply.identity;
                    let sockets = sockets.into_iter().map(TcpListener::from);
                    self.listeners.extend(reply.ports.into_iter().zip(sockets));
                }
                Ok((reply, _)) if is_serving => {
                    self.unreached = reply.unreached;
                    if reply.needs_successor {
                        tracing::warn!("the ingress proxy has lost its helper; replacing it");
                        self.worn_out = Some(name.clone());
                    }
                }
                Err(error) if has_ended(&error) => {
                    self.clean_up_after(name);
                    return false;
                }
                Err(error) if is_serving && is_unanswered(&error) => hung = Some(name.clone()),
                // The proxy must not be retired before it has handed over its sockets.
                Err(error) if adopts => failure = Some(error),
                _ => {}
            }
            true
        });

        if let Some(name) = hung {
            self.count_unanswered_call(&name);
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.unanswered_calls = 0;
        failure.map_or(Ok(running), Err)
    }

    /// Kills a proxy that keeps hanging. It is then replaced like one that has crashed.
    fn count_unanswered_call(&mut self, name: &str) {
        self.unanswered_calls += 1;
        if self.unanswered_calls >= UNANSWERED_CALLS_MAX
            && let Some(pid) = process_of(&self.dir, name)
        {
            tracing::warn!(%pid, "the ingress proxy does not answer; killing it");
            let _tried_again = kill(pid, Signal::SIGKILL);
        }
    }

    /// Removes the files of a proxy that has exited. Unless it was retired, that is a crash.
    fn clean_up_after(&mut self, name: &str) {
        if fs::remove_file(pid_file(&self.dir, name)).is_ok() {
            let output = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
            tracing::warn!(output, "the ingress proxy has ended; restarting it");
            self.crashes.push(Instant::now());
        }
        let _tried_again = fs::remove_file(self.dir.join(format!("{name}.sock")));
    }

    /// Ensures that a proxy of this build runs with the given configuration. Call it periodically.
    ///
    /// # Errors
    /// Fails if the proxy cannot start or does not respond. An older proxy then stays in service.
    pub fn reconcile(&mut self, desired: &ProxyConfig) -> io::Result<ProxyStatus> {
        let mut others = self.discover()?;
        let prefix = self.name_prefix(desired);
        let current = others.iter().position(|name| {
            name.starts_with(&prefix)
                && pid_file(&self.dir, name).exists()
                && self.worn_out.as_ref() != Some(name)
        });

        let identity = match &self.identity {
            Some(identity) => identity.clone(),
            None => tls::generate_identity().map_err(io::Error::other)?,
        };
        self.identity = Some(identity.clone());
        let fingerprint = tls::fingerprint_of(&identity);

        let Bound { has_changed: has_other_sockets, mut problems } = self.bind(&desired.table);
        let name = match current {
            Some(index) => others.swap_remove(index),
            None => self.start(&prefix, desired)?,
        };

        let applied = self.applied.take().filter(|applied| applied.proxy == name);
        let must_listen = has_other_sockets || applied.is_none();
        let proxy_problems = match applied {
            Some(applied) if applied.config == *desired => applied.problems,
            _ => {
                let configure = configuration(desired, identity);
                // The other proxies still serve their open connections, so they need the new table
                // too. One of another build may not know all protections in it, so it gets none
                // while it accepts connections.
                let may_configure = |other: &&String| {
                    other.starts_with(&self.build) || !pid_file(&self.dir, other).exists()
                };
                for other in others.iter().filter(may_configure) {
                    let _it_may_just_end = call(&self.dir, other, &configure, &[]);
                }
                call(&self.dir, &name, &configure, &[])?.0.problems
            }
        };

        if must_listen {
            let (ports, sockets): (_, Vec<_>) =
                self.listeners.iter().map(|(port, socket)| (*port, socket.as_fd())).unzip();
            call(&self.dir, &name, &Call::Listen(ports), &sockets)?;
        }

        // The current proxy accepts connections now, so the others can retire.
        for other in others {
            if fs::remove_file(pid_file(&self.dir, &other)).is_ok() {
                tracing::info!("replaced the ingress proxy; the old one finishes its requests");
            }
        }

        problems.extend(proxy_problems.iter().cloned());
        self.crashes.retain(|crash| crash.elapsed() < CRASH_WINDOW);
        if self.crashes.len() >= CRASHES_MIN {
            problems.push("the proxy crashes repeatedly; see the daemon's log".to_owned());
        }
        self.applied =
            Some(Applied { proxy: name, config: desired.clone(), problems: proxy_problems });
        Ok(ProxyStatus { fingerprint, problems, unreached: self.unreached.clone() })
    }

    /// Opens the ports that a table needs, and closes the others.
    fn bind(&mut self, table: &Table) -> Bound {
        let mut desired = BTreeMap::from([(Port::Hop, self.addresses.hop)]);
        if let Some(entry) = &table.entry {
            let public = |port| SocketAddr::new(self.addresses.public, port);
            desired.insert(Port::Http, public(entry.http_port));
            desired.insert(Port::Https, public(entry.https_port));
        }

        let before = self.listeners.len();
        self.listeners.retain(|port, socket| {
            let both = socket.local_addr().ok().zip(desired.get(port));
            both.is_some_and(|(bound, desired)| {
                let are_any = bound.ip().is_unspecified() && desired.ip().is_unspecified();
                bound == *desired || (are_any && bound.port() == desired.port())
            })
        });
        let mut has_changed = self.listeners.len() != before;

        let mut problems = Vec::new();
        desired.retain(|port, _| !self.listeners.contains_key(port));
        let mut known = std::mem::take(&mut self.port_owners);
        for (port, address) in desired {
            match listen(address) {
                Ok(socket) => has_changed |= self.listeners.insert(port, socket).is_none(),
                Err(why) => {
                    let port_owner =
                        known.remove(&address).unwrap_or_else(|| port_owner::of(address));
                    let why = match &port_owner {
                        Some(program) => format!("{program} listens on it"),
                        None => why.to_string(),
                    };
                    problems.push(format!("cannot open port {}: {why}", address.port()));
                    self.port_owners.insert(address, port_owner);
                }
            }
        }
        Bound { has_changed, problems }
    }

    /// Returns how the name of a suitable proxy begins. A proxy gets its helper in the namespace
    /// of WireGuard only when it starts, so it is replaced when that appears.
    fn name_prefix(&self, desired: &ProxyConfig) -> String {
        match desired.tunnel_namespace.as_ref().and_then(|path| fs::metadata(path).ok()) {
            Some(namespace) => format!("{}{:x}-", self.build, namespace.ino()),
            None => self.build.clone(),
        }
    }

    fn start(&self, prefix: &str, desired: &ProxyConfig) -> io::Result<String> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let name = format!("{prefix}{:x}", now.as_micros());
        let control = with_socket_path(&self.dir, &name, UnixListener::bind)?;
        let pid_file = File::create(pid_file(&self.dir, &name))?;
        (self.launch)(&self.dir, control, pid_file, desired.tunnel_namespace.as_deref())?;
        tracing::info!("started the ingress proxy");
        Ok(name)
    }
}

fn configuration(desired: &ProxyConfig, identity: KeyedChain) -> Call {
    let reachable = desired.table.tasks.iter().filter_map(|(id, task)| {
        Some((id.clone(), (*desired.addresses.get(id)?, task.ports.clone())))
    });
    Call::Configure {
        table: Box::new(Table::clone(&desired.table)),
        reachable: reachable.collect(),
        identity,
    }
}

fn listen(mut address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match Socket::new(Domain::for_address(address), Type::STREAM, None) {
        // The kernel has no IPv6.
        Err(_) if address.ip().is_unspecified() => {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            Socket::new(Domain::IPV4, Type::STREAM, None)?
        }
        other => other?,
    };

    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
