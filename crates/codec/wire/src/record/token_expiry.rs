//! Encodes the ages of join tokens, and the attempts with expired ones.

use types::token_expiry::{RefusedJoin, TokenAge};
use types::{SecretBytes, Timestamp};

use super::field::{RecordError, Result};
use crate::swarm::v1;

pub(super) fn age(age: &TokenAge) -> Option<v1::TokenAgeRecord> {
    age.since.is_set().then(|| v1::TokenAgeRecord {
        since_ns: age.since.0,
        previous: age.previous.expose().to_vec().into(),
        previous_since_ns: age.previous_since.0,
    })
}

pub(super) fn read_age(record: Option<v1::TokenAgeRecord>) -> TokenAge {
    let record = record.unwrap_or_default();
    TokenAge {
        since: Timestamp(record.since_ns),
        previous: SecretBytes::new(record.previous.to_vec()),
        previous_since: Timestamp(record.previous_since_ns),
    }
}

pub(super) fn refusal(refused: &RefusedJoin) -> v1::RefusedJoinRecord {
    v1::RefusedJoinRecord { address: refused.from.to_string(), at_ns: refused.at.0 }
}

pub(super) fn read_refusal(record: &v1::RefusedJoinRecord) -> Result<RefusedJoin> {
    let from = record.address.parse().map_err(|_| RecordError::Unknown("refused_joins"))?;
    Ok(RefusedJoin { from, at: Timestamp(record.at_ns) })
}
