//! The process `swarmd proxy`.
//!
//! Its standard input is the listening control socket. Its standard output is its PID file, and it
//! retires when that file is deleted. It opens no file and binds no port by itself, except inside
//! the `tunnel`.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use nix::sys::prctl;
use nix::unistd::{Gid, Uid, geteuid, setgid, setgroups, setsid, setuid};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::control::{self, CALL_TIMEOUT, Call, PING_TIMEOUT, Port, Reply};
use crate::limits::RETIREMENT_TIMEOUT;
use crate::state::Proxy;
use crate::tunnel::helper::Helper;
use crate::workers::Workers;
use crate::{server, tunnel};

/// The user and the group `nobody`.
const NOBODY: u32 = 65_534;

/// The name of the process.
pub(crate) const NAME: &CStr = c"swarmd-proxy";

const UPKEEP_PERIOD: Duration = Duration::from_millis(250);

/// Runs the proxy until it has retired.
///
/// # Errors
/// Fails if the proxy cannot start.
pub fn main() -> io::Result<()> {
    let control = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    // Fail early if standard input is not a socket, as when a user runs this command.
    control.local_addr()?;
    let mut pid_file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    writeln!(pid_file, "{}", std::process::id())?;

    // Signals for the daemon's terminal or process group are not meant for the proxy.
    setsid()?;
    prctl::set_name(NAME)?;
    let helper = start_helper();
    drop_privileges()?;
    helper.map(tunnel::use_helper).transpose()?;

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = Workers::start(cores)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run(control, pid_file, workers));
    runtime.shutdown_background();
    Ok(())
}

/// Starts the helper inside WireGuard, if the node has that. The direct ways work without it.
fn start_helper() -> Option<Helper> {
    let namespace = std::env::var_os(tunnel::NAMESPACE_VARIABLE)?;
    let report = |error: &io::Error| {
        let _nobody_may_read_it = writeln!(io::stderr(), "cannot use WireGuard: {error}");
    };
    Helper::start(namespace.as_ref()).inspect_err(report).ok()
}

/// Gives up root. Call it before any thread starts, because only later ones inherit all of it.
pub(crate) fn drop_privileges() -> nix::Result<()> {
    if geteuid().is_root() {
        setgroups(&[])?;
        setgid(Gid::from_raw(NOBODY))?;
        setuid(Uid::from_raw(NOBODY))?;
    }
    // Other processes of the same user must neither read its memory nor take control of it.
    prctl::set_dumpable(false)?;
    prctl::set_no_new_privs()
}

pub(crate) async fn run(control: UnixListener, pid_file: File, workers: Workers) {
    let proxy = Proxy::new();
    let workers = Arc::new(workers);
    let controller = Controller {
        proxy: proxy.clone(),
        runtime: Handle::current(),
        workers: Arc::downgrade(&workers),
        listeners: BTreeMap::new(),
    };
    std::thread::spawn(move || controller.serve(&control));

    let _tunnel = tunnel::is_available().then(|| {
        AbortOnDropHandle::new(tokio::spawn(serve_tunnel(proxy.clone(), workers.clone())))
    });

    let upkeep = async {
        loop {
            sleep(UPKEEP_PERIOD).await;
            proxy.sweep();
            proxy.check_peers();
            if pid_file.metadata().is_ok_and(|file| file.nlink() == 0) {
                proxy.retired.cancel();
            }
        }
    };
    let finished = async {
        proxy.retired.cancelled().await;
        proxy.connections.close();
        let _the_rest_is_cut = timeout(RETIREMENT_TIMEOUT, proxy.connections.wait()).await;
    };
    tokio::select! {
        () = finished => {}
        () = upkeep => {}
    }
}

/// Accepts the hops that arrive through WireGuard, from the first table until the proxy retires.
async fn serve_tunnel(proxy: Arc<Proxy>, workers: Arc<Workers>) {
    let _the_proxy_keeps_the_sender = proxy.changes().wait_for(Option::is_some).await.is_ok();

    while !proxy.retired.is_cancelled() {
        match tunnel::listen().await {
            Ok(listener) => server::listen(proxy.clone(), &workers, Port::Hop, listener).await,
            Err(_) => sleep(UPKEEP_PERIOD).await,
        }
    }
}

/// Answers the daemon's calls, one at a time.
struct Controller {
    proxy: Arc<Proxy>,
    runtime: Handle,
    /// The workers end with [`run`], which this thread outlives.
    workers: Weak<Workers>,
    listeners: BTreeMap<Port, Listener>,
}

/// A port on which the proxy accepts connections.
struct Listener {
    /// Only the accept task holds a strong reference, so the port closes when the proxy retires.
    socket: Weak<OwnedFd>,
    _accept_task: AbortOnDropHandle<()>,
}

impl Controller {
    fn serve(mut self, control: &UnixListener) {
        for stream in control.incoming() {
            // The daemon notices a failed call and retries it.
            match stream {
                Ok(stream) => drop(self.answer(&stream)),
                // Most likely no file descriptor is free.
                Err(_) => self.runtime.block_on(async { sleep(UPKEEP_PERIOD).await }),
            }
        }
    }

    fn answer(&mut self, stream: &UnixStream) -> io::Result<()> {
        let (call, sockets) = control::receive(stream, CALL_TIMEOUT)?;

        let mut reply = Reply::default();
        let mut shared: Vec<Arc<OwnedFd>> = Vec::new();
        match call {
            Call::Ping => {
                self.check_threads()?;
                reply.unreached = self.proxy.unreached_nodes();
                reply.needs_successor = tunnel::has_lost_helper();
            }
            Call::Share => {
                reply.identity = self.proxy.view().map(|view| view.identity.clone());
                (reply.ports, shared) = self
                    .listeners
                    .iter()
                    .filter_map(|(port, listener)| Some((*port, listener.socket.upgrade()?)))
                    .unzip();
            }
            Call::Configure { table, reachable, identity } => {
                self.proxy.local_tasks.set(&reachable, &table.tasks);
                let configured = self.proxy.configure(*table, identity);
                reply.problems = configured.map_err(io::Error::other)?;
            }
            Call::Listen(ports) => {
                self.listeners.clear();
                for (port, socket) in ports.into_iter().zip(sockets) {
                    self.listen(port, socket)?;
                }
            }
            Call::Drain(task) => reply.open = self.proxy.local_tasks.drain(&task),
            Call::CloseConnections(address) => self.proxy.connection_groups.close(address),
            Call::CountClosing(address) => {
                reply.open = self.proxy.connection_groups.count_closing(address);
            }
            Call::TakeFigures => reply.figures = self.proxy.take_metrics(),
        }

        let shared: Vec<_> = shared.iter().map(|fd| fd.as_fd()).collect();
        control::send(stream, &reply, &shared)
    }

    /// Fails if a thread that accepts or serves connections is stuck.
    fn check_threads(&self) -> io::Result<()> {
        let workers = self.workers.upgrade().ok_or(io::ErrorKind::NotConnected)?;

        // The channel closes when every thread has dropped its sender.
        let (sender, receiver) = mpsc::channel::<()>();
        for runtime in workers.runtimes().iter().chain([&self.runtime]) {
            let sender = sender.clone();
            runtime.spawn(async move { drop(sender) });
        }
        drop(sender);

        if receiver.recv_timeout(PING_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    fn listen(&mut self, port: Port, socket: OwnedFd) -> io::Result<()> {
        let _within = self.runtime.enter();
        let listener = std::net::TcpListener::from(socket.try_clone()?);
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;

        let socket = Arc::new(socket);
        let proxy = self.proxy.clone();
        let shared = Arc::downgrade(&socket);
        let workers = self.workers.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let task = tokio::spawn(async move {
            let _held = socket;
            server::listen(proxy, &workers, port, listener).await;
        });
        self.listeners
            .insert(port, Listener { socket: shared, _accept_task: AbortOnDropHandle::new(task) });
        Ok(())
    }
}
