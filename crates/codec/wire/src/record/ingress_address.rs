//! The records and messages of floating addresses.

use std::net::IpAddr;

use types::ingress::address::{
    AddressAssignment, AddressReport, AddressState, Duty, FloatingAddress, Phase, Provider,
    ProviderKind, Routing,
};
use types::{NodeId, Timestamp};

use crate::record::field::{RecordError, Result, column, ids, optional_id};
use crate::swarm::v1;

fn read_address(text: &str) -> Result<IpAddr> {
    text.parse().map_err(|_| RecordError::Unknown("address"))
}

impl From<&FloatingAddress> for v1::FloatingAddressRecord {
    fn from(row: &FloatingAddress) -> Self {
        let nodes = |nodes: &[NodeId]| column(nodes.iter().map(|node| node.to_bytes()));
        let phase = match row.phase {
            Phase::Probing => v1::AddressPhase::Probing,
            Phase::Verifying => v1::AddressPhase::Verifying,
            Phase::Active => v1::AddressPhase::Active,
            Phase::Paused => v1::AddressPhase::Paused,
            Phase::Refused => v1::AddressPhase::Refused,
        };

        Self {
            address: row.address.to_string(),
            provider: row.provider.as_ref().map(|provider| v1::AddressProvider {
                name: provider.kind.name().to_owned(),
                credentials: provider.credentials.clone(),
                url: provider.url.clone(),
            }),
            phase: phase.into(),
            generation: row.generation,
            holder_id: nodes(row.holder.as_slice()),
            counter: row.counter,
            former_holder_ids: nodes(&row.former_holders),
            changed_at_ns: row.changed_at.0,
            reason: row.reason.clone(),
            confirmed_counter: row.routing.confirmed,
            provider_error: row.routing.error.clone(),
            unknown_node_ids: nodes(&row.routing.unknown_nodes),
        }
    }
}

impl TryFrom<v1::AddressProvider> for Provider {
    type Error = RecordError;

    fn try_from(provider: v1::AddressProvider) -> Result<Self> {
        let kind = ProviderKind::from_name(&provider.name);
        Ok(Self {
            kind: kind.ok_or(RecordError::Unknown("provider"))?,
            credentials: provider.credentials,
            url: provider.url,
        })
    }
}

impl TryFrom<v1::FloatingAddressRecord> for FloatingAddress {
    type Error = RecordError;

    fn try_from(record: v1::FloatingAddressRecord) -> Result<Self> {
        let nodes = |field, column: &[u8]| ids(field, column, NodeId::from_bytes);
        let phase = match v1::AddressPhase::try_from(record.phase) {
            Ok(v1::AddressPhase::Probing) => Phase::Probing,
            Ok(v1::AddressPhase::Verifying) => Phase::Verifying,
            Ok(v1::AddressPhase::Active) => Phase::Active,
            Ok(v1::AddressPhase::Paused) => Phase::Paused,
            Ok(v1::AddressPhase::Refused) => Phase::Refused,
            Err(_) => return Err(RecordError::Unknown("phase")),
        };

        Ok(Self {
            address: read_address(&record.address)?,
            provider: record.provider.map(Provider::try_from).transpose()?,
            phase,
            generation: record.generation,
            holder: optional_id("holder_id", &record.holder_id, NodeId::from_bytes)?,
            counter: record.counter,
            former_holders: nodes("former_holder_ids", &record.former_holder_ids)?,
            changed_at: Timestamp(record.changed_at_ns),
            reason: record.reason,
            routing: Routing {
                confirmed: record.confirmed_counter,
                error: record.provider_error,
                unknown_nodes: nodes("unknown_node_ids", &record.unknown_node_ids)?,
            },
        })
    }
}

impl From<&AddressReport> for v1::AddressReport {
    fn from(report: &AddressReport) -> Self {
        let state = match report.state {
            AddressState::OffLink => v1::AddressState::OffLink,
            AddressState::Own => v1::AddressState::Own,
            AddressState::Failed => v1::AddressState::Failed,
            AddressState::Standby => v1::AddressState::Standby,
            AddressState::Holding => v1::AddressState::Holding,
        };
        Self {
            address: report.address.to_string(),
            generation: report.generation,
            state: state.into(),
            error: report.error.clone(),
            rival: report.rival.clone(),
            reachable: report.is_reachable,
            drained: report.is_drained,
        }
    }
}

impl TryFrom<v1::AddressReport> for AddressReport {
    type Error = RecordError;

    fn try_from(report: v1::AddressReport) -> Result<Self> {
        let state = match v1::AddressState::try_from(report.state) {
            Ok(v1::AddressState::OffLink) => AddressState::OffLink,
            Ok(v1::AddressState::Own) => AddressState::Own,
            Ok(v1::AddressState::Failed) => AddressState::Failed,
            Ok(v1::AddressState::Standby) => AddressState::Standby,
            Ok(v1::AddressState::Holding) => AddressState::Holding,
            Err(_) => return Err(RecordError::Unknown("state")),
        };
        Ok(Self {
            address: read_address(&report.address)?,
            generation: report.generation,
            state,
            error: report.error,
            rival: report.rival,
            is_reachable: report.reachable,
            is_drained: report.drained,
        })
    }
}

impl From<&AddressAssignment> for v1::AddressAssignment {
    fn from(assignment: &AddressAssignment) -> Self {
        let (duty, holder) = match assignment.duty {
            Duty::Probe => (v1::AddressDuty::Probe, None),
            Duty::Standby => (v1::AddressDuty::Standby, None),
            Duty::Verify(holder) => (v1::AddressDuty::Standby, Some(holder.to_string())),
            Duty::Hold => (v1::AddressDuty::Hold, None),
            Duty::Drain => (v1::AddressDuty::Drain, None),
            Duty::Accept => (v1::AddressDuty::Accept, None),
            Duty::Keep => (v1::AddressDuty::Keep, None),
        };
        Self {
            address: assignment.address.to_string(),
            generation: assignment.generation,
            duty: duty.into(),
            verify_holder: holder.unwrap_or_default(),
        }
    }
}

/// A duty of a later release becomes [`Duty::Keep`].
impl TryFrom<v1::AddressAssignment> for AddressAssignment {
    type Error = RecordError;

    fn try_from(assignment: v1::AddressAssignment) -> Result<Self> {
        let holder = assignment.verify_holder.parse();
        Ok(Self {
            address: read_address(&assignment.address)?,
            generation: assignment.generation,
            duty: match assignment.duty() {
                v1::AddressDuty::Probe => Duty::Probe,
                v1::AddressDuty::Standby => holder.map_or(Duty::Standby, Duty::Verify),
                v1::AddressDuty::Hold => Duty::Hold,
                v1::AddressDuty::Drain => Duty::Drain,
                v1::AddressDuty::Accept => Duty::Accept,
                v1::AddressDuty::Keep => Duty::Keep,
            },
        })
    }
}
