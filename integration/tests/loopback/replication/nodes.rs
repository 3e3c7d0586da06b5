//! Reports in the name of nodes what DRBD would, so that tests need no kernel module. No data
//! exists, and every order is carried out at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use integration::Cluster;
use rpc::v1::mirrors_client::MirrorsClient;
use rpc::v1::volumes_client::VolumesClient;
use tonic::transport::Channel;
use types::NodeId;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, GroupSpec, LinkState, MemberStage, NodeReport,
};
use wire::swarm::v1 as pb;

const PERIOD: Duration = Duration::from_millis(100);

/// What a test decides about the machines.
#[derive(Debug, Clone, Default)]
pub(super) struct Conditions {
    /// The node that is switched off.
    pub(super) off: Option<NodeId>,
    /// A rebuild stays at this percentage.
    pub(super) rebuild: Option<u32>,
    /// The standby has rebooted, so its copy is not known to be current.
    pub(super) has_standby_rebooted: bool,
    /// The result of a comparison.
    pub(super) differing_bytes: u64,
}

/// Plays some nodes until it is dropped.
pub(super) struct Nodes(Arc<Mutex<Conditions>>);

impl Nodes {
    /// Returns once the leader has the first report of each node.
    pub(super) fn play(cluster: &Cluster, nodes: &[usize]) -> Result<Self> {
        let conditions = Arc::<Mutex<Conditions>>::default();
        for node in nodes {
            let id: NodeId = cluster.row(0, *node)?.id.parse()?;
            let (dialer, manager) = (cluster.node(*node).dialer()?, cluster.node(0).endpoint());
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_all().build()?;
            let conditions = Arc::downgrade(&conditions);
            let channel = runtime.block_on(async {
                let channel = dialer.connect(&manager).await?;
                answer(&channel, id, &conditions, &mut BTreeSet::new()).await?;
                anyhow::Ok(channel)
            })?;
            std::thread::spawn(move || runtime.block_on(repeat(channel, id, conditions)));
        }
        Ok(Self(conditions))
    }

    pub(super) fn set(&self, change: impl FnOnce(&mut Conditions)) {
        change(&mut lock(&self.0));
    }
}

fn lock(conditions: &Mutex<Conditions>) -> MutexGuard<'_, Conditions> {
    conditions.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn repeat(channel: Channel, node: NodeId, conditions: Weak<Mutex<Conditions>>) {
    let mut exported = BTreeSet::new();
    while conditions.strong_count() > 0 {
        let turn = answer(&channel, node, &conditions, &mut exported);
        let _the_next_turn_retries = tokio::time::timeout(PERIOD * 50, turn).await;
        tokio::time::sleep(PERIOD).await;
    }
}

/// `exported` has the volumes that have become local ones on this node.
async fn answer(
    channel: &Channel,
    node: NodeId,
    conditions: &Weak<Mutex<Conditions>>,
    exported: &mut BTreeSet<String>,
) -> Result<()> {
    let mut client = MirrorsClient::new(channel.clone());
    let mut stream = client.watch(pb::WatchMirrorsRequest {}).await?;
    let orders = stream.get_mut().message().await?.context("no orders")?;
    // They are read after the orders, so that an order never meets older conditions.
    let conditions = conditions.upgrade().context("the test has ended")?;
    let now = lock(&conditions).clone();
    drop(conditions);
    if now.off == Some(node) {
        return Ok(());
    }
    let (mut copies, mut volumes) = (BTreeMap::new(), BTreeSet::new());
    for order in orders.orders {
        let order = wire::replication::read_order(order)?;
        if !order.is_obsolete {
            for (name, member) in &order.spec.volumes {
                volumes.insert(name.clone());
                match member.stage {
                    MemberStage::Exported if order.spec.primary == node => {
                        exported.insert(name.clone());
                    }
                    MemberStage::Active => _ = exported.remove(name),
                    _ => {}
                }
            }
            copies.insert(order.id, copy(order.spec, node, &now));
        }
    }
    let inventory = pb::ReportVolumesRequest {
        local: volumes.union(exported).cloned().collect(),
        ..<_>::default()
    };
    let mut volumes = VolumesClient::new(channel.clone());
    volumes.report(inventory).await?;
    let report = Some(wire::replication::report(&NodeReport {
        free_bytes: 10 << 30,
        copies,
        ..NodeReport::default()
    }));
    client.report(pb::ReportMirrorsRequest { report }).await?;
    Ok(())
}

fn copy(spec: GroupSpec, node: NodeId, now: &Conditions) -> CopyReport {
    let is_primary = spec.primary == node;
    let rebuild = now.rebuild.filter(|_| spec.phase == GroupPhase::Syncing);
    let standby_disk = match rebuild {
        Some(_) => DiskState::Inconsistent,
        None if now.has_standby_rebooted => DiskState::Consistent,
        None if spec.phase == GroupPhase::Alone => DiskState::Outdated,
        None => DiskState::UpToDate,
    };
    let link = match rebuild {
        _ if !spec.phase.is_connected() => LinkState::StandAlone,
        _ if now.off.is_some() && now.off == spec.peer_of(node) => LinkState::Connecting,
        Some(_) => LinkState::Resyncing,
        None => LinkState::Connected,
    };
    let (disk, peer_disk) = if is_primary {
        (DiskState::UpToDate, standby_disk)
    } else {
        (standby_disk, DiskState::UpToDate)
    };
    let is_serving = is_primary && spec.phase != GroupPhase::Switching;
    CopyReport {
        size: spec.size,
        device: Some(Device {
            is_primary: is_serving,
            link,
            disk,
            peer_disk,
            is_frozen: false,
            percent: rebuild.unwrap_or(0),
        }),
        may_resync: rebuild.is_some() && !is_primary,
        is_refused: false,
        sequence: 0,
        is_restored: false,
        is_damaged: false,
        is_mounted: is_serving,
        finished: spec.volumes.keys().cloned().collect(),
        differing_bytes: spec.is_verifying.then_some(now.differing_bytes),
        error: String::new(),
        usage: types::replication::Usage::default(),
        spec,
    }
}
