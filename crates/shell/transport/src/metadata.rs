//! The metadata that a follower adds to a forwarded call, compatible with SwarmKit's.
//!
//! | key | value |
//! |---|---|
//! | `forwarded_cert` | `true` if a caller's identity is forwarded |
//! | `forwarded_cert_cn`, `_org`, `_ou` | its certificate's names; empty without a certificate |
//! | `remote_addr` | the caller's address |
//! | `redirect` | the forwarding manager; one value per hop |
//!
//! Reading always removes all of it: services never see metadata that a caller could have forged.

use std::net::SocketAddr;
use std::str::FromStr;

use http::{HeaderMap, HeaderValue};
use policy::{Forwarded, Subject};
use types::access::Login;

const CERT: &str = "forwarded_cert";
const NAME: &str = "forwarded_cert_cn";
const ORGANISATION: &str = "forwarded_cert_org";
const UNIT: &str = "forwarded_cert_ou";
const REMOTE_ADDR: &str = "remote_addr";
const REDIRECT: &str = "redirect";

/// The OU of a forwarded user, whose CN is the credential's digest. A release without users cannot
/// parse it, and rejects the call.
const USER_UNIT: &str = "swarm-user";

/// Marks the response of a manager that rejected a forwarded call because it is not the leader.
pub(crate) const NOT_LEADING: &str = "swarm-not-leading";

/// All keys of forwarding metadata.
pub const KEYS: [&str; 6] = [CERT, NAME, ORGANISATION, UNIT, REMOTE_ADDR, REDIRECT];

/// The parsed forwarding metadata of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Received {
    /// The forwarded identity, or `Err` if it is malformed.
    pub(crate) forwarded: Option<Result<Forwarded, Unreadable>>,
    pub(crate) remote_addr: Option<SocketAddr>,
    pub(crate) hops: usize,
}

/// A forwarded identity is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("forwarded identity cannot be read: {0} is missing, repeated or malformed")]
pub(crate) struct Unreadable(&'static str);

/// Returns whether a call claims to be forwarded by a manager.
#[must_use]
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(REDIRECT)
}

/// Takes all forwarding metadata out of a call's headers.
pub(crate) fn take(headers: &mut HeaderMap) -> Received {
    // Most calls have none, and scanning their few headers is cheaper than looking up each key.
    if !headers.keys().any(|name| KEYS.contains(&name.as_str())) {
        return Received::default();
    }
    let received = Received {
        forwarded: headers.contains_key(CERT).then(|| identity(headers)),
        remote_addr: parsed(headers, REMOTE_ADDR).ok(),
        hops: headers.get_all(REDIRECT).iter().count(),
    };
    for key in KEYS {
        headers.remove(key);
    }
    received
}

/// Adds the forwarding metadata to a call.
///
/// A caller on the local socket acts as this node, so only the hop is added.
pub(crate) fn add(
    headers: &mut HeaderMap,
    caller: Option<Forwarded>,
    remote_addr: Option<SocketAddr>,
    hop: &str,
) {
    let mut put = |key: &'static str, value: &str| {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.append(key, value);
        }
    };

    put(REDIRECT, hop);

    let Some(caller) = caller else { return };
    put(CERT, "true");
    if let Forwarded::User(login) = caller {
        put(NAME, &login.0.to_string());
        put(UNIT, USER_UNIT);
    }
    if let Forwarded::Node(subject) = caller {
        put(NAME, &subject.node_id.to_string());
        put(ORGANISATION, &subject.cluster_id.to_string());
        put(UNIT, pki::ou_of(subject.role));
    }
    if let Some(remote_addr) = remote_addr {
        put(REMOTE_ADDR, &remote_addr.to_string());
    }
}

fn identity(headers: &HeaderMap) -> Result<Forwarded, Unreadable> {
    if text(headers, CERT) != Some("true") {
        return Err(Unreadable(CERT));
    }
    let empty = |key| headers.get_all(key).iter().all(HeaderValue::is_empty);
    if [NAME, ORGANISATION, UNIT].into_iter().all(empty) {
        return Ok(Forwarded::Anonymous);
    }
    let unit = text(headers, UNIT).ok_or(Unreadable(UNIT))?;
    if unit == USER_UNIT {
        return Ok(Forwarded::User(Login(parsed(headers, NAME)?)));
    }
    Ok(Forwarded::Node(Subject {
        node_id: parsed(headers, NAME)?,
        role: pki::role_of(unit).ok_or(Unreadable(UNIT))?,
        cluster_id: parsed(headers, ORGANISATION)?,
    }))
}

fn parsed<T: FromStr>(headers: &HeaderMap, key: &'static str) -> Result<T, Unreadable> {
    text(headers, key).and_then(|text| text.parse().ok()).ok_or(Unreadable(key))
}

/// Returns a key's value if it occurs exactly once and is text.
fn text<'a>(headers: &'a HeaderMap, key: &'static str) -> Option<&'a str> {
    let mut values = headers.get_all(key).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => value.to_str().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{ClusterId, NodeId, NodeRole};

    fn subject() -> Subject {
        Subject { node_id: NodeId::MAX, role: NodeRole::Worker, cluster_id: ClusterId::MIN }
    }

    #[test]
    fn metadata_round_trips_and_is_stripped() {
        for caller in [Forwarded::Anonymous, Forwarded::Node(subject())] {
            let mut headers = HeaderMap::new();
            headers.insert("te", HeaderValue::from_static("trailers"));
            let from = Some(SocketAddr::from(([10, 0, 0, 9], 400)));
            add(&mut headers, Some(caller), from, "hop");
            let received = take(&mut headers);
            assert_eq!(received.forwarded, Some(Ok(caller)));
            assert_eq!(received.remote_addr, from);
            assert_eq!(received.hops, 1);
            assert_eq!(headers.len(), 1);
        }
    }

    #[test]
    fn a_local_call_carries_only_the_hop() {
        let mut headers = HeaderMap::new();
        add(&mut headers, None, None, "hop");
        let expected = Received { forwarded: None, remote_addr: None, hops: 1 };
        assert_eq!(take(&mut headers), expected);
    }

    #[test]
    fn rejects_duplicate_units_and_partial_identities() {
        let whole = || {
            let mut headers = HeaderMap::new();
            add(&mut headers, Some(Forwarded::Node(subject())), None, "hop");
            headers
        };
        let mut two = whole();
        two.append(UNIT, HeaderValue::from_static("swarm-manager"));
        assert_eq!(take(&mut two).forwarded, Some(Err(Unreadable(UNIT))));
        let mut half = whole();
        half.remove(NAME);
        assert_eq!(take(&mut half).forwarded, Some(Err(Unreadable(NAME))));
    }

    #[test]
    fn hops_are_counted_one_per_value() {
        let mut headers = HeaderMap::new();
        add(&mut headers, None, None, "a");
        add(&mut headers, None, None, "b");
        assert_eq!(take(&mut headers).hops, 2);
    }
}
