//! Keeps the node's floating addresses as the leader assigns them, and reports on them.
//!
//! A floating address moves between nodes. The leader gives each node a *duty* for it, such as to
//! hold it, or to verify that it can be reached on its holder. [`Machine`] configures the kernel,
//! and [`Checks`] verifies. See `design/floating-addresses.md`.

mod drain;
mod machine;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use dataplane::floating::{Interfaces, Mark};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use types::ingress::address::{AddressAssignment, AddressReport, Duty};

use self::drain::Drains;
use self::machine::Machine;

/// How often the sockets are read and the timers are checked.
const STEP_PERIOD: Duration = Duration::from_millis(200);

/// How long a connection may take when a new address is verified, and how often it is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_ATTEMPTS: usize = 3;

/// What the leader has last said about the floating addresses.
#[derive(Debug, Clone, Default)]
pub(super) struct Assignments {
    /// `None` until the first message arrives.
    list: Option<Vec<AddressAssignment>>,
    /// Whether the stream that brought the list is still open.
    is_current: bool,
}

/// Forwards the assignments of one stream, and marks them as outdated when it is dropped.
pub(super) struct Feed<'a>(pub(super) &'a watch::Sender<Assignments>);

impl Feed<'_> {
    pub(super) fn send(&self, list: Vec<wire::swarm::v1::AddressAssignment>) {
        let list = list.into_iter().filter_map(|assignment| assignment.try_into().ok());
        self.0.send_replace(Assignments { list: Some(list.collect()), is_current: true });
    }
}

impl Drop for Feed<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|assignments| assignments.is_current = false);
    }
}

/// Follows the assignments until the future is dropped. The addresses stay configured afterwards.
/// `reports` is `None` until the first assignments have been applied.
pub(super) async fn run(
    dir: &Path,
    listen: IpAddr,
    mut assignments: watch::Receiver<Assignments>,
    reports: &watch::Sender<Option<Vec<AddressReport>>>,
) -> ! {
    let machine = Arc::new(Mutex::new(Machine::new(owner_mark(dir), listen)));
    let mut checks = Checks::default();
    let mut drains = Drains::new(dir);

    loop {
        let latest = assignments.borrow_and_update().clone();
        drains.follow(latest.list.as_deref().unwrap_or_default(), latest.is_current);
        checks.follow(latest.list.as_deref().unwrap_or_default());

        let shared = machine.clone();
        let step = move || {
            let mut machine = shared.lock().unwrap_or_else(PoisonError::into_inner);
            (machine.step(&latest), machine.next_step_in())
        };
        let (mut new_reports, mut pause) =
            spawn_blocking(step).await.unwrap_or((None, Some(STEP_PERIOD)));
        if drains.is_any_running() {
            pause = Some(STEP_PERIOD);
        }

        for report in new_reports.iter_mut().flatten() {
            let key = CheckKey { address: report.address, generation: report.generation };
            report.is_reachable = checks.results.get(&key).copied().flatten();
            report.is_drained = drains.is_drained(report.address);
        }
        if new_reports.is_some() && *reports.borrow() != new_reports {
            reports.send_replace(new_reports);
        }

        tokio::select! {
            _ = assignments.changed() => {}
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

/// Returns the mark that identifies this node's addresses in the kernel. It is derived from the
/// parent of the proxies' directory, because that directory itself may not exist yet.
fn owner_mark(proxy_dir: &Path) -> Mark {
    Mark::of(proxy_dir.parent().unwrap_or(proxy_dir))
}

/// Removes the floating addresses of a node that leaves its cluster.
pub(crate) fn remove_all(proxy_dir: &Path) {
    let mark = owner_mark(proxy_dir);
    let interfaces = read_if_any();
    for address in interfaces.marked(mark) {
        if let Err(error) = interfaces.remove(address, mark) {
            tracing::warn!(%address, %error, "cannot remove a floating address");
        }
    }
}

/// Reads the interfaces, which runs an external program. A floating address has a /32 or /128
/// prefix, so without such an address this skips the program and returns an empty list.
fn read_if_any() -> Interfaces {
    let is_host_prefix = |interface: &if_addrs::Interface| match &interface.addr {
        if_addrs::IfAddr::V4(address) => address.prefixlen == 32,
        if_addrs::IfAddr::V6(address) => address.prefixlen == 128 && !address.is_loopback(),
    };

    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    if interfaces.iter().any(is_host_prefix) {
        Interfaces::read().unwrap_or_default()
    } else {
        Interfaces::default()
    }
}

/// Returns the machine's addresses without the floating ones, which may leave at any time.
pub(crate) fn fixed_addresses() -> Vec<if_addrs::Interface> {
    let mut interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let floating = read_if_any().all_floating();
    interfaces.retain(|interface| !floating.contains(&interface.ip()));
    interfaces
}

/// The connections that verify new addresses, by address and generation.
#[derive(Default)]
struct Checks {
    /// `None` while the check runs.
    results: BTreeMap<CheckKey, Option<bool>>,
    running: JoinSet<(CheckKey, bool)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CheckKey {
    address: IpAddr,
    generation: u64,
}

impl Checks {
    /// Collects finished checks, starts one for each new duty to verify, and forgets the others.
    fn follow(&mut self, assignments: &[AddressAssignment]) {
        while let Some(Ok((key, is_reachable))) = self.running.try_join_next() {
            self.results.insert(key, Some(is_reachable));
        }

        let mut previous = std::mem::take(&mut self.results);
        for assignment in assignments {
            let Duty::Verify(holder) = assignment.duty else {
                continue;
            };

            let key = CheckKey { address: assignment.address, generation: assignment.generation };
            let result = previous.remove(&key).unwrap_or_else(|| {
                let check = async move { (key, is_reachable(key.address, holder).await) };
                self.running.spawn(check);
                None
            });
            self.results.insert(key, result);
        }
    }
}

/// Returns `false` only if the holder answers on its own address and not on the floating one. A
/// firewall that blocks both says nothing about the network.
async fn is_reachable(floating: IpAddr, holder: SocketAddr) -> bool {
    for _ in 0..CONNECT_ATTEMPTS {
        if answers_connections(SocketAddr::new(floating, holder.port())).await {
            return true;
        }
    }
    !answers_connections(holder).await
}

/// Returns whether a machine responds at `address`. A refused connection is a response too.
async fn answers_connections(address: SocketAddr) -> bool {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}
