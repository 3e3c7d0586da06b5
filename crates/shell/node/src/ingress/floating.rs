//! Keeps the node's floating addresses as the leader assigns them, and reports on them.

mod machine;

use std::collections::BTreeMap;
use std::convert::Infallible;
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
        let list = list.into_iter().filter_map(|one| one.try_into().ok());
        self.0.send_replace(Assignments { list: Some(list.collect()), is_current: true });
    }
}

impl Drop for Feed<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|known| known.is_current = false);
    }
}

/// Follows the assignments until the future is dropped. The addresses stay configured afterwards.
/// `reports` is `None` until the first assignments have been applied.
pub(super) async fn run(
    (dir, listen): (&Path, IpAddr),
    mut assignments: watch::Receiver<Assignments>,
    reports: &watch::Sender<Option<Vec<AddressReport>>>,
) -> Infallible {
    let machine = Arc::new(Mutex::new(Machine::new(mark(dir), listen)));
    let mut checks = Checks::default();
    loop {
        let (known, shared) = (assignments.borrow_and_update().clone(), machine.clone());
        checks.follow(known.list.as_deref().unwrap_or_default());
        let step = move || {
            let mut machine = shared.lock().unwrap_or_else(PoisonError::into_inner);
            (machine.step(&known), machine.is_idle())
        };
        let (mut new, is_idle) = spawn_blocking(step).await.unwrap_or_default();
        for report in new.iter_mut().flatten() {
            let result = checks.results.get(&(report.address, report.generation));
            report.is_reachable = result.copied().flatten();
        }
        if new.is_some() && *reports.borrow() != new {
            reports.send_replace(new);
        }
        tokio::select! {
            _ = assignments.changed() => {}
            () = sleep(STEP_PERIOD), if !is_idle => {}
        }
    }
}

/// The mark depends on the directory above that of the proxies, which may not exist yet.
fn mark(proxy_dir: &Path) -> Mark {
    Mark::of(proxy_dir.parent().unwrap_or(proxy_dir))
}

/// Removes the floating addresses of a node that leaves its cluster.
pub(crate) fn remove_all(proxy_dir: &Path) {
    let (mark, interfaces) = (mark(proxy_dir), read_if_any());
    for address in interfaces.marked(mark) {
        if let Err(error) = interfaces.remove(address, mark) {
            tracing::warn!(%address, %error, "cannot remove a floating address");
        }
    }
}

/// Lists the interfaces if the machine may have a floating address, and otherwise runs no program.
fn read_if_any() -> Interfaces {
    let is_host_prefix = |interface: &if_addrs::Interface| match &interface.addr {
        if_addrs::IfAddr::V4(address) => address.prefixlen == 32,
        if_addrs::IfAddr::V6(address) => address.prefixlen == 128 && !address.is_loopback(),
    };
    let all = if_addrs::get_if_addrs().unwrap_or_default();
    if all.iter().any(is_host_prefix) {
        Interfaces::read().unwrap_or_default()
    } else {
        Interfaces::default()
    }
}

/// Returns the machine's addresses without the floating ones, which may leave at any time.
pub(crate) fn fixed_addresses() -> Vec<if_addrs::Interface> {
    let mut all = if_addrs::get_if_addrs().unwrap_or_default();
    let floating = read_if_any().all_floating();
    all.retain(|interface| !floating.contains(&interface.ip()));
    all
}

/// The connections that verify new addresses, by address and generation.
#[derive(Default)]
struct Checks {
    /// `None` while the check runs.
    results: BTreeMap<(IpAddr, u64), Option<bool>>,
    running: JoinSet<((IpAddr, u64), bool)>,
}

impl Checks {
    fn follow(&mut self, assignments: &[AddressAssignment]) {
        while let Some(Ok((key, is_reachable))) = self.running.try_join_next() {
            self.results.insert(key, Some(is_reachable));
        }
        let mut before = std::mem::take(&mut self.results);
        for assignment in assignments {
            let Duty::Verify(holder) = assignment.duty else {
                continue;
            };
            let key = (assignment.address, assignment.generation);
            let result = before.remove(&key).unwrap_or_else(|| {
                let check = async move { (key, is_reachable(key.0, holder).await) };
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
        if answers(SocketAddr::new(floating, holder.port())).await {
            return true;
        }
    }
    !answers(holder).await
}

async fn answers(address: SocketAddr) -> bool {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}
