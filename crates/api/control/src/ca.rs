//! The cluster's certificate authority: node certificates and root rotation.

pub mod certificate;
pub mod rotation;
