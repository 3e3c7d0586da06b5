//! WireGuard keys.

use std::io;

use base64::prelude::{BASE64_STANDARD, Engine};
use types::data_path::PublicKey;

use crate::namespace::{CommandError, Tool};

/// A WireGuard key pair. It does not implement `Debug`, so that the private key cannot be logged.
#[derive(Clone)]
pub(super) struct KeyPair {
    /// The private key in base64, as `wg` prints it.
    pub(super) private: String,
    pub(super) public: PublicKey,
}

impl KeyPair {
    pub(super) fn generate() -> Result<Self, CommandError> {
        let private = Tool::Wg.run(&["genkey"])?;
        let printed = Tool::Wg.feed(&["pubkey"], &private)?;
        let public = parse(printed.trim())
            .ok_or_else(|| io::Error::other("wg printed an invalid public key"))?;
        Ok(Self { private, public })
    }
}

pub(super) fn parse(text: &str) -> Option<PublicKey> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    bytes.try_into().ok().map(PublicKey)
}

pub(super) fn text(key: PublicKey) -> String {
    BASE64_STANDARD.encode(key.0)
}
