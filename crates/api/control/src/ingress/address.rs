//! Adds and removes floating addresses, and stores what nodes and providers say about them.
//! `ingress_entry::floating` chooses their holders. See `design/floating-addresses.md`.

pub mod status;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use cluster_state::{Action, Draft, State};
use ingress_entry::eligibility::{PUBLIC_ADDRESS_LABEL, parse_public_addresses, public_addresses};
use ingress_entry::floating;
use ingress_rules::credentials;
use types::ingress::Ingress;
use types::ingress::address::{
    ADDRESSES_MAX, AddressReport, FloatingAddress, Phase, Provider, ProviderKind, Routing,
};
use types::{Node, NodeSpec, Timestamp};
use wire::swarm::v1 as pb;

use super::{Result, invalid, printable};
use crate::crud;
use crate::error::ControlError;

const URL_BYTES_MAX: usize = 1_024;

/// A valid request to add an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewAddress {
    /// The address.
    pub address: IpAddr,
    /// Who routes it, unless it is announced on its link.
    pub provider: Option<Provider>,
}

impl TryFrom<pb::AddAddressRequest> for NewAddress {
    type Error = ControlError;

    fn try_from(request: pb::AddAddressRequest) -> Result<Self> {
        Ok(Self {
            address: parse(&request.address)?,
            provider: request.provider.map(read_provider).transpose()?,
        })
    }
}

fn parse(text: &str) -> Result<IpAddr> {
    types::ingress::address::parse(text).or_else(invalid)
}

fn read_provider(given: pb::AddressProvider) -> Result<Provider> {
    let name = given.name.trim().to_ascii_lowercase();
    let Some(kind) = ProviderKind::from_name(&name) else {
        return invalid(format!("unknown provider {name:?}; use hetzner-cloud or webhook"));
    };

    let credentials = given.credentials.trim();
    let url = given.url.trim();
    if url.len() > URL_BYTES_MAX {
        return invalid(format!("the URL exceeds {URL_BYTES_MAX} bytes"));
    }

    match kind {
        ProviderKind::HetznerCloud if credentials.is_empty() => invalid(
            "hetzner-cloud needs --credentials, the name of a secret with an API token".to_owned(),
        ),
        ProviderKind::Webhook if url.is_empty() => invalid("a webhook needs --url".to_owned()),
        ProviderKind::HetznerCloud | ProviderKind::Webhook => {
            Ok(Provider { kind, credentials: credentials.to_owned(), url: url.to_owned() })
        }
    }
}

/// Returns the token of a provider, or `None` if it needs none.
pub fn token(state: &State, provider: &Provider) -> Result<Option<String>> {
    let name = &provider.credentials;
    if name.is_empty() {
        return Ok(None);
    }
    let token = credentials::token(credentials::read(state, name)?.expose());
    token.map(Some).or_else(|why| invalid(format!("secret {name:?} {why}")))
}

/// Returns every address by which the cluster knows a node's machine.
pub fn addresses_of(node: &Node) -> Vec<IpAddr> {
    let links = node.data_path.links.iter().flat_map(|links| &links.addresses);
    let seen = node.status.ip().into_iter().chain(node.data_path.addr);
    seen.chain(links.copied())
        .chain(public_addresses(node))
        .map(|address| address.to_canonical())
        .collect()
}

fn find(ingress: &Ingress, address: IpAddr) -> Option<&FloatingAddress> {
    ingress.addresses.iter().find(|row| row.address == address)
}

/// Rejects an address that [`add`] would reject, so that its provider is not asked in vain.
pub fn check<'a>(state: &'a State, new: &NewAddress) -> Result<&'a Ingress> {
    let refuse = |text: String| Err(ControlError::Precondition(text));
    let address = new.address;

    let Some(ingress) = state.enabled_ingress() else {
        let text = "the ingress is disabled\nhint: `swarmctl ingress enable` turns it on";
        return refuse(text.to_owned());
    };
    if let Some(provider) = &new.provider {
        token(state, provider)?;
    }

    // Adding an address again changes its provider's settings, but not the provider.
    let existing = find(ingress, address);
    if let Some(old) = existing.filter(|old| old.phase != Phase::Refused) {
        let old_kind = old.provider.as_ref().map(|provider| provider.kind);
        if old_kind == new.provider.as_ref().map(|provider| provider.kind) {
            return Ok(ingress);
        }
        return refuse(format!(
            "{address} is already a floating address, with the provider {}\nhint: remove it first",
            old_kind.map_or("none", ProviderKind::name)
        ));
    }

    if let Some(node) = state.nodes().iter().find(|node| addresses_of(node).contains(&address)) {
        return refuse(format!(
            "{address} is an address of node {}\nhint: choose an address that no machine has",
            state.node_name(node.id)
        ));
    }
    if existing.is_none() && ingress.addresses.len() >= ADDRESSES_MAX {
        return refuse(format!("a cluster can have {ADDRESSES_MAX} floating addresses"));
    }
    Ok(ingress)
}

/// Adds an address, resumes a paused one, or changes the provider's settings of one in service.
pub fn add(draft: &mut Draft, new: NewAddress, now: Timestamp) -> Result<()> {
    let mut ingress = check(draft.state(), &new)?.clone();
    let NewAddress { address, provider } = new;
    if let Some(provider) = provider.as_ref().filter(|provider| !provider.credentials.is_empty()) {
        credentials::reserve(draft, &provider.credentials)?;
    }

    // The version grows faster than any generation, so old reports cannot match.
    let generation = draft.state().version().saturating_add(1);
    let fresh = floating::probing(address, provider.clone(), generation, now);
    match ingress.addresses.iter_mut().find(|row| row.address == address) {
        None => ingress.addresses.push(fresh),
        Some(old) => match old.phase {
            // The nodes must keep the address, because the provider may still send them traffic.
            Phase::Paused if provider.is_some() => {
                old.provider = provider;
                floating::resume(old, now);
            }
            // The counter tells the checks that the address has been in service.
            Phase::Paused => {
                let counter = old.counter;
                *old = FloatingAddress { counter, ..fresh };
            }
            Phase::Refused => *old = fresh,
            Phase::Probing | Phase::Verifying | Phase::Active => old.provider = provider,
        },
    }
    store(draft, ingress)
}

fn store(draft: &mut Draft, ingress: Ingress) -> Result<()> {
    if draft.state().ingress().is_some_and(|old| **old == ingress) {
        Ok(())
    } else {
        crud::run(draft, Action::Update(ingress.into()))
    }
}

/// Removes an address. The nodes then remove it from their interfaces.
pub fn remove(draft: &mut Draft, text: &str) -> Result<()> {
    let address = parse(text)?;
    let ingress = draft.state().ingress();
    let Some(ingress) = ingress.filter(|ingress| find(ingress, address).is_some()) else {
        let text = format!("{address} is not a floating address");
        return Err(ControlError::Precondition(text));
    };

    let mut ingress = Ingress::clone(ingress);
    ingress.addresses.retain(|row| row.address != address);
    store(draft, ingress)
}

/// Chooses holders and advances the checks of new addresses.
pub fn reconcile(draft: &mut Draft, now: Timestamp) -> Result<()> {
    floating::plan(draft.state(), now).map_or(Ok(()), |ingress| store(draft, ingress))
}

/// Stores the result of a call to the provider of `seen`, unless the address was replaced since.
pub fn record_routing(draft: &mut Draft, seen: &FloatingAddress, new: Routing) -> Result<()> {
    let Some(mut ingress) = draft.state().ingress().map(|row| Ingress::clone(row)) else {
        return Ok(());
    };

    let is_seen =
        |row: &FloatingAddress| row.address == seen.address && row.generation == seen.generation;
    if let Some(row) = ingress.addresses.iter_mut().find(|row| is_seen(row)) {
        row.routing = Routing { error: printable(&new.error), ..new };
    }
    store(draft, ingress)
}

/// Pauses all addresses of a restored cluster state.
pub fn pause_all(draft: &mut Draft, now: Timestamp) -> Result<()> {
    let Some(mut ingress) = draft.state().ingress().map(|row| Ingress::clone(row)) else {
        return Ok(());
    };
    for address in &mut ingress.addresses {
        floating::pause(address, now);
    }
    store(draft, ingress)
}

/// Returns what to store of a node's reports: at most one for each address of the cluster.
pub(super) fn read_reports(state: &State, given: Vec<pb::AddressReport>) -> Vec<AddressReport> {
    let valid: Vec<AddressReport> =
        given.into_iter().take(ADDRESSES_MAX).filter_map(|report| report.try_into().ok()).collect();
    let known = state.ingress().into_iter().flat_map(|ingress| &ingress.addresses);
    let reports = known.filter_map(|row| valid.iter().find(|report| report.address == row.address));

    let cleaned = reports.map(|report| AddressReport {
        error: printable(&report.error),
        rival: printable(&report.rival),
        ..report.clone()
    });
    cleaned.collect()
}

/// Rejects an invalid label with public addresses, unless the node has it already.
pub(crate) fn check_label(new: &NodeSpec, old: &NodeSpec) -> Result<()> {
    let [new, old] = [new, old].map(|spec| spec.annotations.labels.get(PUBLIC_ADDRESS_LABEL));
    if new == old {
        return Ok(());
    }

    match new.map(|text| parse_public_addresses(text)) {
        Some(Err(entry)) => {
            invalid(format!("label {PUBLIC_ADDRESS_LABEL}: {entry:?} is not an IP address"))
        }
        Some(Ok(_)) | None => Ok(()),
    }
}
