//! The cluster's certificate authority: join tokens, node certificates and root rotation.

pub mod certificate;
pub mod join_tokens;
pub mod rotation;
