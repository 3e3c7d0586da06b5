//! The metadata of the admission check. SwarmKit's messages have no fields for it.

use tonic::Request;
use tonic::metadata::{MetadataMap, MetadataValue};

/// Says whether the client can express every setting of a mount, as `1` or `0`.
const FULL_CLIENT_KEY: &str = "swarm-full-spec";

/// Says whether the user accepts harm, as `1` or `0`. Only `swarmctl` sends it.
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

/// Tells the leader whether the user has given `--accept`.
pub fn with_acceptance<T>(mut request: Request<T>, accepts: bool) -> Request<T> {
    let value = MetadataValue::from_static(if accepts { "1" } else { "0" });
    request.metadata_mut().insert(ACCEPT_KEY, value);
    request
}

/// Returns what [`with_acceptance`] has said, or `None` for a client that accepts with a label.
pub fn acceptance<T>(request: &Request<T>) -> Option<bool> {
    request.metadata().get(ACCEPT_KEY).map(|value| value == "1")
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
