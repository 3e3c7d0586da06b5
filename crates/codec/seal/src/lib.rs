//! Encryption at rest for managers: keys, authenticated encryption of records, and key rotation.
//!
//! This crate does no I/O. See `design/recovery.md` and `docs/guides/encryption-at-rest.md`.

mod key;
mod key_ring;
mod protection;
mod record;
mod replay;
mod stream;

pub use key::{InvalidUnlockKey, KEY_BYTES, KEY_ID_BYTES, Key, KeyId};
pub use key_ring::KeyRing;
pub use protection::{KeyProtection, set_unlock_key, unlock_key};
pub use record::{OVERHEAD_BYTES, OpenError, Opener, Sealer};
pub use stream::{StreamOpener, StreamSealer};
