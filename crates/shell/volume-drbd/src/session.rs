//! Receives the orders and sends the reports, over the connection of the agent's session.

use std::future::pending;
use std::time::Duration;

use backoff::Backoff;
use rpc::v1::mirrors_client::MirrorsClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;
use types::ClusterId;
use types::claim::is_volume_name;
use types::replication::{GROUPS_MAX, NodeReport, Order};
use wire::swarm::v1::{MirrorOrders, ReportMirrorsRequest, StandbyImage, WatchMirrorsRequest};

use crate::follower::Orders;

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// An unchanged report is repeated after this time, in case an older one has overtaken it.
const REFRESH_PERIOD: Duration = Duration::from_secs(60);

/// Connects the node's orders and its report to the leader.
pub(crate) struct Session {
    pub(crate) cluster: ClusterId,
    pub(crate) orders: watch::Sender<Orders>,
    /// They outlast a session, so that a leader change interrupts no pull.
    pub(crate) images: watch::Sender<Vec<StandbyImage>>,
    /// `None` until the node has looked at all of its copies.
    pub(crate) report: watch::Receiver<Option<NodeReport>>,
}

impl Session {
    pub(crate) async fn run(self, mut channels: watch::Receiver<Option<Channel>>) -> ! {
        loop {
            let channel = channels.borrow_and_update().clone();
            let exchange = async {
                if let Some(client) = channel.map(MirrorsClient::new) {
                    tokio::join!(self.watch(client.clone()), self.send_reports(client));
                }
                pending::<!>().await
            };
            tokio::select! {
                Ok(()) = channels.changed() => self.drop_orders(),
                never = Box::pin(exchange) => never,
            }
        }
    }

    fn drop_orders(&self) {
        (self.orders).send_if_modified(|orders| !std::mem::take(orders).is_empty());
    }

    async fn watch(&self, mut client: MirrorsClient<Channel>) {
        let mut backoff = RETRY;
        loop {
            let ended = Box::pin(self.read_orders(&mut client, &mut backoff)).await;
            self.drop_orders();
            if let Err(status) = ended {
                tracing::debug!(error = status.message(), "cannot watch replication groups");
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn read_orders(
        &self,
        client: &mut MirrorsClient<Channel>,
        backoff: &mut Backoff,
    ) -> Result<(), Status> {
        let mut stream = client.watch(WatchMirrorsRequest {}).await?.into_inner();
        while let Some(mut message) = stream.message().await? {
            backoff.reset();
            let images = std::mem::take(&mut message.images);
            self.images.send_if_modified(|old| std::mem::replace(old, images.clone()) != images);

            let new = valid_orders(message, self.cluster);
            let update = |old: &mut Orders| std::mem::replace(old, new.clone()) != new;
            self.orders.send_if_modified(update);
        }
        Ok(())
    }

    async fn send_reports(&self, mut client: MirrorsClient<Channel>) {
        let mut reports = self.report.clone();
        let mut backoff = RETRY;
        let mut is_first = true;
        loop {
            let report = reports.borrow_and_update().as_ref().map(wire::replication::report);
            let mut delay = REFRESH_PERIOD;
            if let Some(pending) = &report {
                // Nothing can overtake the first report, so a node that takes no part stays quiet.
                let takes_no_part = pending.copies.is_empty() && !pending.unsupported.is_empty();
                if std::mem::take(&mut is_first) && takes_no_part {
                    delay = Duration::MAX;
                }

                let request = client.report(ReportMirrorsRequest { report });
                let sent = timeout(REPORT_TIMEOUT, Box::pin(request)).await;
                match sent.unwrap_or_else(|_| Err(Status::unavailable("it did not answer"))) {
                    Ok(_) => backoff.reset(),
                    Err(status) => {
                        tracing::debug!(
                            error = status.message(),
                            "cannot report replication groups"
                        );
                        delay = backoff.next_delay();
                    }
                }
            }

            if let Ok(Err(_driver_has_ended)) = timeout(delay, reports.changed()).await {
                return;
            }
        }
    }
}

/// Returns the valid orders for this cluster. A replication group whose order is dropped stays as
/// it is.
fn valid_orders(message: MirrorOrders, cluster: ClusterId) -> Orders {
    if message.cluster_id != cluster.to_string() {
        return Orders::new();
    }
    // The names become paths.
    let is_valid = |order: &Order| {
        let mut names = order.spec.volumes.keys();
        order.spec.index < GROUPS_MAX && names.all(|name| is_volume_name(name))
    };
    let orders = message.orders.into_iter().map(wire::replication::read_order);
    let valid = orders.flatten().filter(is_valid);
    valid.map(|order| (order.id, order)).collect()
}

#[cfg(test)]
mod tests {
    use types::replication::{GroupPhase, MemberStage};

    use super::*;
    use crate::testing;

    #[test]
    fn ignores_orders_of_another_cluster_and_names_that_are_paths() {
        let count = |cluster: ClusterId, edit: fn(&mut Order)| {
            let spec = testing::spec(1, GroupPhase::Paired, MemberStage::Active);
            let mut order = testing::order(spec);
            edit(&mut order);
            let message = MirrorOrders {
                cluster_id: cluster.to_string(),
                orders: vec![wire::replication::order(&order)],
                images: Vec::new(),
            };
            valid_orders(message, ClusterId::MIN).len()
        };
        assert_eq!(count(ClusterId::MIN, |_| {}), 1);
        assert_eq!(count(ClusterId::MAX, |_| {}), 0);
        assert_eq!(count(ClusterId::MIN, |o| o.spec.index = GROUPS_MAX), 0);
        let escape = |order: &mut Order| {
            let member = order.spec.volumes["db"];
            order.spec.volumes.insert("../db".to_owned(), member);
        };
        assert_eq!(count(ClusterId::MIN, escape), 0);
    }
}
