//! Ends the TCP connections to lost tasks, as [`overlay::lost_peers`] decides.
//!
//! Both checks rest on a [`nudge`], which makes a socket send one packet:
//!
//! ```text
//! probe:  nudge ─> socket ─> whoever has the address now ─> a reset, unless the connection exists
//! reset:  nudge ─> socket ─> a rule in its own namespace ─> a reset
//! ```
//!
//! So the kernel need not be able to destroy sockets, and the visitors of published ports, whose
//! sockets are on other machines, get a reset too. See `design/networks.md`.

mod nudge;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use overlay::lost_peers::{Check, LostPeers, RemoteEnd, Round};
use overlay::{Directory, NodeNetworks};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::nudge::Connection;
use crate::conntrack::{self, Translated};
use crate::family::Family;
use crate::mesh::far_end;
use crate::namespace::{CommandError, Namespace, on_own_thread};
use crate::problems::{Problems, Topic};
use crate::process::Running;
use crate::reserved::MARK;
use crate::segment::namespace_of;

const ROUND_PERIOD: Duration = Duration::from_secs(1);

/// The port of the discard service. A task that works refuses a connection to it.
const UNUSED_PORT: u16 = 9;

/// How long a far end has to answer. It leaves time for one retransmission.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Follows the node's networks until it is canceled.
pub(crate) async fn run(
    mut desired: watch::Receiver<Option<NodeNetworks>>,
    running: watch::Receiver<Running>,
    problems: Problems,
    stop: CancellationToken,
) {
    let began = Instant::now();
    let mut peers = LostPeers::default();
    let mut next_round = began;

    loop {
        let attached = desired.borrow_and_update().clone();
        if let Some(attached) = attached {
            peers.observe(&attached, began.elapsed());
            if !peers.is_idle() && Instant::now() >= next_round {
                let round = peers.round(began.elapsed());
                let running = running.borrow().clone();
                carry_out(&round, &attached, &running, &problems).await;
                next_round = Instant::now() + ROUND_PERIOD;
            }
        }

        tokio::select! {
            () = stop.cancelled() => return,
            changed = desired.changed() => if changed.is_err() { return },
            () = sleep_until(next_round), if !peers.is_idle() => {}
        }
    }
}

/// Checks all networks and the mesh. One failure does not keep the others from their checks.
async fn carry_out(round: &Round, attached: &NodeNetworks, running: &Running, problems: &Problems) {
    let mut jobs = JoinSet::new();
    let mut errors = Vec::new();

    for (id, directory) in &attached.networks {
        let own = directory.entries().iter().filter(|(_, entry)| entry.node == attached.node);
        let pids: Vec<_> = own.filter_map(|(_, it)| Some(running.get(&it.task)?.pid)).collect();
        if pids.is_empty() || !round.concerns(*id) {
            continue;
        }

        // Without the translations, the connections to tasks' own addresses can still be checked.
        let translated = read_translations(directory).await.unwrap_or_else(|error| {
            errors.push(error);
            BTreeMap::new()
        });
        for pid in pids {
            let connections = on_own_thread(move || Ok(nudge::connections_of(pid))).await;
            let found =
                find_suspects(connections.unwrap_or_default(), &translated, directory, round);
            if !found.is_empty() {
                jobs.spawn(check_task(pid, directory.network.vni().unwrap_or_default(), found));
            }
        }
    }

    let published = published_checks(round, attached);
    if !published.is_empty() {
        jobs.spawn(on_own_thread(move || check_visitors(&published)));
    }

    let has_worked = !jobs.is_empty();
    errors.extend(jobs.join_all().await.into_iter().filter_map(Result::err));
    if has_worked || !errors.is_empty() {
        let describe = |error| format!("cannot end the connections to lost tasks: {error}");
        problems.set(Topic::LostConnections, errors.first().map(describe));
    }
}

/// Returns the connections through the virtual IPs of a network, as their clients see them.
async fn read_translations(
    directory: &Directory,
) -> Result<BTreeMap<Connection, Translated>, CommandError> {
    let namespace = namespace_of(directory.network.vni().unwrap_or_default());
    if !namespace.exists() || directory.virtual_ips().is_empty() {
        return Ok(BTreeMap::new());
    }

    let all = namespace.within(|| Ok(conntrack::translated_connections()?)).await?;
    let as_client_sees =
        |it: &Translated| Connection { local: it.client, remote: it.flow.original };
    Ok(all.into_iter().map(|translated| (as_client_sees(&translated), translated)).collect())
}

/// The connections of a task to one address.
struct Suspect {
    check: Check,
    connections: Vec<Connection>,
    /// The entries of those that pass a virtual IP.
    translated: Vec<Translated>,
}

/// Selects the connections that have a check, by the address of the task behind them.
fn find_suspects(
    connections: Vec<Connection>,
    translations: &BTreeMap<Connection, Translated>,
    directory: &Directory,
    round: &Round,
) -> BTreeMap<IpAddr, Suspect> {
    let network = &directory.network;
    let subnet: Option<types::Subnet> = network.subnet().and_then(|it| it.subnet.parse().ok());
    let on_network = |address: IpAddr| match address {
        IpAddr::V4(ipv4) => subnet?.contains(address).then_some(ipv4),
        IpAddr::V6(ipv6) => network.dual_stack()?.ipv4_of(ipv6),
    };

    let mut suspects = BTreeMap::new();
    for connection in connections {
        let translated = translations.get(&connection);
        let peer = translated.map_or(connection.remote, |it| it.flow.target).ip();
        let Some(check) = on_network(peer).and_then(|at| round.check_of(network.id, at)) else {
            continue;
        };

        let new = || Suspect { check, connections: Vec::new(), translated: Vec::new() };
        let suspect = suspects.entry(peer).or_insert_with(new);
        suspect.connections.push(connection);
        suspect.translated.extend(translated.cloned());
    }
    suspects
}

/// Checks the connections of one task on the network with this VNI.
async fn check_task(
    pid: i32,
    vni: u32,
    suspects: BTreeMap<IpAddr, Suspect>,
) -> Result<(), CommandError> {
    let check = move || {
        let connections = suspects.values().flat_map(|suspect| &suspect.connections);
        nudge::send(connections.copied())?;

        let doubtful = suspects.iter().filter(|(_, suspect)| suspect.check != Check::Probe);
        let silent = silent(doubtful.map(|(peer, _)| SocketAddr::new(*peer, UNUSED_PORT)));

        let (mut lost, mut translated) = (Vec::new(), Vec::new());
        for (peer, suspect) in suspects {
            if silent.contains(&SocketAddr::new(peer, UNUSED_PORT)) {
                lost.extend(suspect.connections);
                translated.extend(suspect.translated);
            }
        }
        nudge::reset(&lost)?;
        Ok(translated)
    };

    // A later connection from the same port would follow the old entry.
    let translated = Namespace::in_container(pid, check).await?.unwrap_or_default();
    if translated.is_empty() {
        return Ok(());
    }
    namespace_of(vni).within(move || Ok(conntrack::delete(&translated)?)).await
}

/// Returns the checks of published ports, by the IPv4 address and the port to which the mesh sends.
fn published_checks(round: &Round, attached: &NodeNetworks) -> BTreeMap<(Ipv4Addr, u32), Check> {
    let Some(own) = attached.mesh.as_ref().and_then(|mesh| mesh.nodes.get(&attached.node)) else {
        return BTreeMap::new();
    };

    let target = |(end, check): (&RemoteEnd, &Check)| match *end {
        RemoteEnd::Published(peer, port) => Some(((far_end(own.address, peer), port), *check)),
        RemoteEnd::Task(..) => None,
    };
    round.checks.iter().filter_map(target).collect()
}

/// Resets the visitors that this node has forwarded to lost tasks. Without its entry, the answer of
/// a visitor to the nudge reaches the node itself, which knows no such connection.
fn check_visitors(checks: &BTreeMap<(Ipv4Addr, u32), Check>) -> Result<(), CommandError> {
    let mut by_target = BTreeMap::new();
    for ((address, port), check) in checks {
        for family in [Family::V4, Family::V6] {
            let port = u16::try_from(*port).unwrap_or_default();
            by_target.insert(SocketAddr::new(family.address(*address), port), *check);
        }
    }

    let mut visitors = conntrack::translated_connections()?;
    visitors.retain(|it| it.flow.mark == MARK && by_target.contains_key(&it.flow.target));

    let is_certain = |target: &SocketAddr| by_target.get(target) == Some(&Check::Reset);
    let targets: BTreeSet<_> = visitors.iter().map(|it| it.flow.target).collect();
    let silent = silent(targets.into_iter().filter(|target| !is_certain(target)));
    visitors.retain(|it| is_certain(&it.flow.target) || silent.contains(&it.flow.target));

    conntrack::delete(&visitors)?;
    let sockets =
        visitors.iter().map(|it| Connection { local: it.client, remote: it.flow.original });
    Ok(nudge::send_twice(&sockets.collect::<Vec<_>>())?)
}

/// Returns the addresses that neither accept nor refuse a connection from the current namespace.
fn silent(addresses: impl Iterator<Item = SocketAddr>) -> BTreeSet<SocketAddr> {
    let is_silent = |address| {
        let error = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT).err()?;
        (error.kind() != ErrorKind::ConnectionRefused).then_some(address)
    };

    // A new thread inherits the namespace.
    std::thread::scope(|scope| {
        let start =
            |address| std::thread::Builder::new().spawn_scoped(scope, move || is_silent(address));
        let calls: Vec<_> = addresses.flat_map(start).collect();
        calls.into_iter().filter_map(|call| call.join().ok()?).collect()
    })
}
