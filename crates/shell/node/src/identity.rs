//! The node's identity: its certificate and keys, and how it obtains, stores and renews them.

pub(crate) mod comeback;
pub(crate) mod enroll;
pub(crate) mod files;
pub(crate) mod found;
pub(crate) mod key_files;
pub(crate) mod renewal;
pub(crate) mod skew;
