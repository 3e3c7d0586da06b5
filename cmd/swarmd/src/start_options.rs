//! The options that depend on the command that starts a node.

use node::{AddressPool, Start};

/// The options that are specific to `init`, `join`, `run` or `restore`.
pub(crate) struct StartOptions {
    pub start: Start,
    pub managers: Vec<String>,
    pub address_pool: Option<AddressPool>,
    pub data_path_port: u16,
    pub encrypt_traffic: Option<bool>,
    pub standby: bool,
    pub unlock_key: Option<seal::Key>,
}

impl From<Start> for StartOptions {
    fn from(start: Start) -> Self {
        Self {
            start,
            managers: Vec::new(),
            address_pool: None,
            data_path_port: 0,
            encrypt_traffic: None,
            standby: false,
            unlock_key: None,
        }
    }
}
