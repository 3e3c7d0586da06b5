//! The addresses that are recorded for the nodes of managers.
//!
//! A manager's agent usually connects over loopback, which other nodes cannot use. It may also come
//! through another manager, from an address that was right only before a VPN came up. Such a node
//! is recorded with its raft address instead, and follows it for as long as its session lasts.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use control::member::{Member, member_of};
use types::NodeId;
use types::node::NodeDescription;

/// The agents of the raft members.
#[derive(Debug, Default)]
pub(super) struct ManagerAgents(BTreeMap<NodeId, Agent>);

#[derive(Debug)]
struct Agent {
    /// The address from which it has opened its last session.
    caller: String,
    /// The address that the dispatcher knows.
    recorded: String,
}

fn is_loopback(addr: &str) -> bool {
    addr.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Returns the IP address of a member, unless it advertises a host name.
fn raft_ip(member: &Member) -> Option<String> {
    member.addr.parse().ok().map(|addr: SocketAddr| addr.ip().to_string())
}

impl ManagerAgents {
    /// Returns the address to record for a node that opens a session from `caller`.
    pub(super) fn address_of(
        &mut self,
        node: NodeId,
        caller: String,
        description: Option<&NodeDescription>,
        members: &[Member],
    ) -> String {
        let member = member_of(members, node);
        let recorded = if is_loopback(&caller) {
            let advertised = description
                .and_then(|facts| facts.engine.conditions().advertised_addresses().next());
            member.and_then(raft_ip).or(advertised.map(|ip| ip.to_string()))
        } else {
            // An agent also opens its session again to send a new description.
            let known = self.0.get(&node).filter(|agent| agent.caller == caller);
            known.map(|agent| agent.recorded.clone())
        };
        let recorded = recorded.unwrap_or_else(|| caller.clone());

        if member.is_some() {
            self.0.insert(node, Agent { caller, recorded: recorded.clone() });
        }
        recorded
    }

    /// Returns the raft address of each node that is recorded with another one.
    pub(super) fn follow(&mut self, members: &[Member]) -> BTreeMap<NodeId, String> {
        self.0.retain(|node, _| member_of(members, *node).is_some());

        let mut moved = BTreeMap::new();
        for member in members {
            let (Some(agent), Some(ip)) = (self.0.get_mut(&member.node_id), raft_ip(member)) else {
                continue;
            };

            // An address that was observed gives way only to one at which the manager answers.
            let is_proven = member.voter && member.reachable;
            if ip != agent.recorded && (is_proven || is_loopback(&agent.caller)) {
                agent.recorded.clone_from(&ip);
                moved.insert(member.node_id, ip);
            }
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use types::EngineLabel;

    use super::*;

    const MANAGER: NodeId = NodeId::MIN;

    fn members(addr: &str) -> [Member; 1] {
        [Member {
            raft_id: 1,
            node_id: MANAGER,
            addr: addr.to_owned(),
            leader: true,
            voter: true,
            reachable: true,
            match_index: 0,
        }]
    }

    #[test]
    fn replaces_a_managers_loopback_address_with_its_raft_address() {
        let recorded = |node, caller: &str| {
            ManagerAgents::default().address_of(
                node,
                caller.into(),
                None,
                &members("10.0.0.1:2377"),
            )
        };

        for loopback in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert_eq!(recorded(MANAGER, loopback), "10.0.0.1");
            assert_eq!(recorded(NodeId::MAX, loopback), loopback);
        }
        assert_eq!(recorded(MANAGER, "10.0.0.9"), "10.0.0.9");
    }

    #[test]
    fn a_manager_with_a_host_name_gets_the_address_that_it_reports() {
        let mut description = NodeDescription::default();
        EngineLabel::AdvertisedAddresses.set(&mut description.engine.labels, "10.0.0.7 10.0.0.8");
        let members = members("manager:2377");

        let mut agents = ManagerAgents::default();
        let recorded = agents.address_of(MANAGER, "127.0.0.1".into(), Some(&description), &members);

        assert_eq!(recorded, "10.0.0.7");
        assert!(agents.follow(&members).is_empty());
    }

    #[test]
    fn the_address_follows_a_raft_address_that_changes_during_the_session() {
        let mut agents = ManagerAgents::default();
        agents.address_of(MANAGER, "127.0.0.1".into(), None, &members("10.0.0.1:2377"));

        let moved = agents.follow(&members("10.0.0.2:2377"));
        assert_eq!(moved, BTreeMap::from([(MANAGER, "10.0.0.2".to_owned())]));
        assert!(agents.follow(&members("10.0.0.2:2377")).is_empty());
    }

    #[test]
    fn an_observed_address_gives_way_only_to_a_raft_address_that_answers() {
        let answering = members("10.0.0.1:2377");
        let silent = answering.clone().map(|member| Member { reachable: false, ..member });

        let mut agents = ManagerAgents::default();
        assert_eq!(agents.address_of(MANAGER, "192.0.2.1".into(), None, &silent), "192.0.2.1");
        assert!(agents.follow(&silent).is_empty());

        assert_eq!(agents.follow(&answering)[&MANAGER], "10.0.0.1");
        assert_eq!(agents.address_of(MANAGER, "192.0.2.1".into(), None, &answering), "10.0.0.1");
    }
}
