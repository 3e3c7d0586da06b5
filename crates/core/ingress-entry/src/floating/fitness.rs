//! Which nodes can hold a floating address.

use std::fmt;

use cluster_state::State;
use types::ingress::address::{AddressReport, AddressState, FloatingAddress};
use types::{Node, NodeId};

use crate::eligibility::{self, Ineligible};

/// Why a node should not hold an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit<'a> {
    /// The node must not receive visitors at all.
    Node(Ineligible),
    /// The node has not reported on the address.
    NoReport,
    /// The address is in none of the node's subnets.
    OffLink,
    /// The address is one of the node's own.
    Own,
    /// The node cannot configure the address, for this reason.
    Failed(&'a str),
    /// The provider has no server with the node's address.
    UnknownToProvider,
}

/// Completes a sentence that begins with the name of the node.
impl fmt::Display for Unfit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(why) => why.fmt(f),
            Self::NoReport => f.write_str("has not reported on it"),
            Self::OffLink => f.write_str("has no connected interface in its subnet"),
            Self::Own => f.write_str("has it as its own address"),
            Self::Failed(why) => write!(f, "cannot hold it: {why}"),
            Self::UnknownToProvider => f.write_str("is not a server of the provider's project"),
        }
    }
}

/// How well a node would serve an address, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    Eligible,
    /// The node is drained, or its proxy has a problem. That is still better than a dead holder,
    /// and one unreadable certificate is a problem of all proxies at once.
    LastResort,
    Unusable,
}

/// Returns a node's report on the current generation of an address.
pub fn report_of<'a>(
    state: &'a State,
    address: &FloatingAddress,
    node: NodeId,
) -> Option<&'a AddressReport> {
    let mut reports = state.proxies().get(node)?.addresses.iter();
    reports.find(|r| r.address == address.address && r.generation == address.generation)
}

/// Checks whether a node is eligible to hold an address.
///
/// # Errors
/// The most serious reason why it is not.
pub fn check<'a>(
    state: &'a State,
    address: &FloatingAddress,
    node: &Node,
) -> Result<(), Unfit<'a>> {
    let general = eligibility::check(state, node).map_err(Unfit::Node);
    if general.is_err_and(|why| !is_tolerable(why)) {
        return general;
    }
    let report = report_of(state, address, node.id).ok_or(Unfit::NoReport)?;
    match report.state {
        _ if address.routing.unknown_nodes.contains(&node.id) => Err(Unfit::UnknownToProvider),
        AddressState::OffLink if address.provider.is_none() => Err(Unfit::OffLink),
        AddressState::Own => Err(Unfit::Own),
        AddressState::Failed => Err(Unfit::Failed(&report.error)),
        AddressState::OffLink | AddressState::Standby | AddressState::Holding => general,
    }
}

fn is_tolerable(why: Unfit<'_>) -> bool {
    matches!(
        why,
        Unfit::Node(Ineligible::Drained | Ineligible::Rebooting | Ineligible::ProxyFailing)
    )
}

pub(super) fn tier(state: &State, address: &FloatingAddress, node: &Node) -> Tier {
    match check(state, address, node) {
        Ok(()) => Tier::Eligible,
        Err(why) if is_tolerable(why) => Tier::LastResort,
        Err(_) => Tier::Unusable,
    }
}
