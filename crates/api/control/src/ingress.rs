//! The requests and reports of the HTTP ingress: its settings, addresses, DNS zones and status.
//!
//! The crate `ingress-rules` computes each node's routing table, and nodes answer with a
//! [`report`]. See `design/ingress.md`.

pub mod address;
pub mod dns;
pub mod maintenance;
mod settings;
pub mod status;
#[cfg(test)]
mod tests;

use cluster_state::{Action, Draft};
use types::NodeId;
use types::ingress::Proxy;
use wire::swarm::v1 as pb;

pub(crate) use self::settings::stop_orders;
pub use self::settings::{disable, enable};
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Limits of the problems that are stored for one proxy.
const PROBLEMS_MAX: usize = 16;
const PROBLEM_CHARS_MAX: usize = 400;

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// Shortens a text from outside the managers, and removes its control characters.
fn printable(text: &str) -> String {
    let kept = text.chars().filter(|c| !c.is_control());
    kept.take(PROBLEM_CHARS_MAX).collect()
}

/// Stores a node's report about its proxy.
pub fn report(draft: &mut Draft, node: NodeId, report: pb::ProxyReport) -> Result<()> {
    let is_digest = report.fingerprint.len() <= 64;
    let (Ok(address), true) = (report.address.parse(), is_digest) else {
        return invalid("the report has an invalid address or fingerprint".to_owned());
    };
    if draft.state().enabled_ingress().is_none() || !draft.state().nodes().contains(node) {
        return Err(ControlError::Precondition("this node is to run no proxy".to_owned()));
    }

    let old = draft.state().proxies().get(node).cloned();
    let new = Proxy {
        id: node,
        meta: old.as_ref().map(|old| old.meta).unwrap_or_default(),
        address,
        fingerprint: report.fingerprint,
        problems: report.problems.iter().take(PROBLEMS_MAX).map(|text| printable(text)).collect(),
        addresses: self::address::read_reports(draft.state(), report.addresses),
    };

    match old {
        None => crud::run(draft, Action::Create(new.into())),
        Some(old) if *old == new => Ok(()),
        Some(_) => crud::run(draft, Action::Update(new.into())),
    }
}
