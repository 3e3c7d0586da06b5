//! Keys, their ids, and the text of an unlock key.

use std::fmt;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use types::Entropy;

/// Length of a key.
pub const KEY_BYTES: usize = 32;

/// Length of a key's id.
pub const KEY_ID_BYTES: usize = 8;

/// The prefix of an unlock key's text, as in SwarmKit.
const PREFIX: &str = "SWMKEY-1-";

/// Identifies a key without revealing it.
pub type KeyId = [u8; KEY_ID_BYTES];

/// A data key or an unlock key.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    bytes: [u8; KEY_BYTES],
    id: KeyId,
}

/// The text is not an unlock key. The error omits it, because it may be a key with a typo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not an unlock key: expected {PREFIX} and 43 more characters")]
pub struct InvalidUnlockKey;

/// Returns random bytes from the operating system.
///
/// # Panics
/// Panics if the system's random number generator fails.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("the operating system has randomness");
    bytes
}

impl Key {
    /// The key with these bytes.
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        let mut id = KeyId::default();
        let digest = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &bytes), b"swarmd key id");
        id.copy_from_slice(&digest.as_ref()[..KEY_ID_BYTES]);
        Self { bytes, id }
    }

    /// Creates a key from a slice, or returns `None` if its length is wrong.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self::new)
    }

    /// A new key from the operating system.
    pub fn generate() -> Self {
        Self::new(random())
    }

    /// Generates a key from the caller's entropy.
    pub fn draw(entropy: &mut dyn Entropy) -> Self {
        let mut bytes = [0; KEY_BYTES];
        for part in bytes.as_chunks_mut().0 {
            *part = entropy.next_u64().to_be_bytes();
        }
        Self::new(bytes)
    }

    /// Returns the ID by which sealed records refer to this key.
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// The bytes.
    pub fn expose(&self) -> &[u8; KEY_BYTES] {
        &self.bytes
    }

    /// Returns the `SWMKEY-1-` text that operators keep.
    pub fn expose_text(&self) -> String {
        format!("{PREFIX}{}", STANDARD_NO_PAD.encode(self.bytes))
    }
}

impl std::str::FromStr for Key {
    type Err = InvalidUnlockKey;

    /// Parses an unlock key, ignoring surrounding whitespace.
    fn from_str(text: &str) -> Result<Self, InvalidUnlockKey> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(InvalidUnlockKey)?;
        let bytes = STANDARD_NO_PAD.decode(encoded).map_err(|_| InvalidUnlockKey)?;
        Self::from_slice(&bytes).ok_or(InvalidUnlockKey)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:016x})", u64::from_be_bytes(self.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "SWMKEY-1-+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/s";

    #[test]
    fn an_unlock_key_is_written_as_docker_writes_it() {
        let key = Key::new([0xfb; KEY_BYTES]);
        assert_eq!(key.expose_text(), TEXT);
        assert_eq!(format!(" {TEXT}\r\n").parse(), Ok(key));
    }

    #[test]
    fn rejects_malformed_unlock_keys() {
        let (longer, token) = (format!("{TEXT}AAAA"), TEXT.replace("KEY", "TKN"));
        for text in ["", PREFIX, &TEXT[..49], &TEXT[9..], &longer, &token] {
            assert_eq!(text.parse::<Key>(), Err(InvalidUnlockKey), "{text}");
        }
    }
}
