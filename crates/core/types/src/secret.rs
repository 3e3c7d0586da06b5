//! Secrets, and a byte buffer that is redacted in debug output.

use std::fmt;
use std::sync::Arc;

use crate::id::SecretId;
use crate::meta::{Annotations, Driver, Meta};

/// Bytes that are shared, not copied, and never shown by `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretBytes(Arc<[u8]>);

impl SecretBytes {
    /// Wraps bytes.
    pub fn new(bytes: impl Into<Arc<[u8]>>) -> Self {
        Self(bytes.into())
    }

    /// Returns the plaintext.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the buffer is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{} secret bytes>", self.0.len())
    }
}

/// The user-defined part of a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Content; empty for secrets that a driver provides.
    pub data: SecretBytes,
    /// The template driver that expands the content on the node.
    pub templating: Option<Driver>,
    /// The external driver that provides the content.
    pub driver: Option<Driver>,
}

/// A secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secret {
    /// Id.
    pub id: SecretId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The user-defined part.
    pub spec: SecretSpec,
    /// Whether only the managers may read the secret. No service can refer to it.
    pub internal: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_of_a_secret_never_holds_its_bytes() {
        let spec =
            SecretSpec { data: SecretBytes::new(b"canary-7f3a".to_vec()), ..SecretSpec::default() };
        assert!(!format!("{spec:?}").contains("canary"));
    }
}
