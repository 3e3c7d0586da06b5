//! The metadata of the admission check. SwarmKit's messages have no fields for it.

use tonic::Request;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Says whether the client can express every setting of a mount, as `1` or `0`.
const FULL_CLIENT_KEY: &str = "swarm-full-spec";

/// Says which harm the user accepts: `0`, `1`, or `#` and a checksum. Only `swarmctl` sends it.
const ACCEPT_KEY: &str = "swarm-accept";

/// Holds the consequences of an update, one per line.
const CONSEQUENCES_KEY: &str = "swarm-consequences-bin";

/// Many gRPC clients accept only 8 KiB of metadata, and Base64 adds a third.
const CONSEQUENCES_BYTES_MAX: usize = 4 << 10;

/// Returns a request which tells the leader that the settings it leaves out are meant to end.
pub fn from_full_client<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FULL_CLIENT_KEY, MetadataValue::from_static("1"));
    request
}

/// Returns a request which tells the leader to keep the settings that it leaves out.
pub fn from_limited_client<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FULL_CLIENT_KEY, MetadataValue::from_static("0"));
    request
}

/// Returns whether a request was made with [`from_limited_client`]. A client that says nothing
/// prints no warning about an amended update, so its omissions take effect.
pub fn is_from_limited_client<T>(request: &Request<T>) -> bool {
    request.metadata().get(FULL_CLIENT_KEY).is_some_and(|value| value == "0")
}

/// The harm that the user of `swarmctl` accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accepted {
    /// None.
    Nothing,
    /// Every harm, as with `--accept`.
    All,
    /// The harms of a refusal, by the checksum of its first line.
    Refusal(u32),
}

impl From<bool> for Accepted {
    fn from(accepts_all: bool) -> Self {
        if accepts_all { Self::All } else { Self::Nothing }
    }
}

/// Tells the leader what the user accepts.
pub fn with_acceptance<T>(mut request: Request<T>, accepted: Accepted) -> Request<T> {
    let text = match accepted {
        Accepted::Nothing => "0".to_owned(),
        Accepted::All => "1".to_owned(),
        Accepted::Refusal(checksum) => format!("#{checksum}"),
    };
    let value = text.parse().unwrap_or_else(|_| MetadataValue::from_static("0"));
    request.metadata_mut().insert(ACCEPT_KEY, value);
    request
}

/// Returns what [`with_acceptance`] has said, or `None` for a client that accepts with a label.
pub fn acceptance<T>(request: &Request<T>) -> Option<Accepted> {
    let text = request.metadata().get(ACCEPT_KEY)?.to_str().unwrap_or_default();
    let checksum = text.strip_prefix('#').and_then(|digits| digits.parse().ok());
    Some(checksum.map_or_else(|| Accepted::from(text == "1"), Accepted::Refusal))
}

/// Adds as many consequences to a response as fit.
pub fn attach_consequences(metadata: &mut MetadataMap, sentences: &[String]) {
    let mut text = String::new();
    for sentence in sentences {
        if text.len() + sentence.len() > CONSEQUENCES_BYTES_MAX {
            text.push_str("more changes to data and logins are not shown");
            break;
        }
        text.push_str(sentence);
        text.push('\n');
    }

    if !text.is_empty() {
        metadata.insert_bin(CONSEQUENCES_KEY, MetadataValue::from_bytes(text.as_bytes()));
    }
}

/// Reads the consequences in a response.
pub fn consequences(metadata: &MetadataMap) -> Vec<String> {
    let bytes = metadata.get_bin(CONSEQUENCES_KEY).and_then(|value| value.to_bytes().ok());
    String::from_utf8_lossy(&bytes.unwrap_or_default()).lines().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_user_accepts_reaches_the_leader() {
        for accepted in [Accepted::Nothing, Accepted::All, Accepted::Refusal(1)] {
            assert_eq!(acceptance(&with_acceptance(Request::new(()), accepted)), Some(accepted));
        }
        assert_eq!(acceptance(&Request::new(())), None);
    }
}
