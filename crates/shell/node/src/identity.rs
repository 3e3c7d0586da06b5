//! The node's identity: its certificate and keys, and how it obtains, stores and renews them.

pub(crate) mod bootstrap;
pub(crate) mod clock_skew;
pub(crate) mod enroll;
pub(crate) mod expired;
pub(crate) mod files;
pub(crate) mod key_files;
pub(crate) mod renewal;
pub(crate) mod wireguard_port;
