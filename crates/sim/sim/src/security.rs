//! Certificates, authorization and encryption keys. Every key is derived from the seed.

mod autolock;
mod ca_rotation;
mod identities;
mod intruder;
mod keyring;
pub(crate) mod node_certificates;
pub(crate) mod traffic_keys;
mod trust;

pub(crate) use identities::{Identities, Identity};
pub(crate) use keyring::Keyring;
pub(crate) use trust::Trust;
