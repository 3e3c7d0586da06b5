//! Authenticated encryption of what a manager stores: keys, sealed records, what a cluster asks
//! of its managers' disks, and how their keys follow that. See `design/encryption.md`.
//!
//! Never touches a file.

mod key;
mod key_ring;
mod protection;
mod record;

pub use key::{KEY_BYTES, KEY_ID_BYTES, Key, KeyId, NoUnlockKey};
pub use key_ring::Ring;
pub use protection::{Protection, set_unlock_key, unlock_key};
pub use record::{OVERHEAD_BYTES, OpenError, Opener, Sealer};
