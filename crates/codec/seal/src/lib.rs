//! Authenticated encryption of what a manager stores: keys, sealed records, and what a cluster asks
//! of its managers' disks. See `design/encryption.md`.
//!
//! Never touches a file and never decides which key is used.

mod key;
mod protection;
mod record;

pub use key::{KEY_BYTES, KEY_ID_BYTES, Key, KeyId, NoUnlockKey};
pub use protection::{Protection, set_unlock_key, unlock_key};
pub use record::{OVERHEAD_BYTES, OpenError, Opener, Sealer};
