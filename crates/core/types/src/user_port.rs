//! The cluster setting that opens the port for users on every manager.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::str::FromStr;

use crate::Labels;

/// The cluster label that holds the [`UserPort`].
pub const LABEL: &str = "swarmd.user-port";

/// Docker's port for TLS.
pub const DEFAULT: u16 = 2376;

/// Where the managers serve users, in addition to the addresses that their flags name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserPort {
    /// Nowhere. Unlike a missing label, this is an admin's decision, which clients respect.
    Off,
    /// On this address of each manager.
    At(SocketAddr),
}

impl UserPort {
    /// Returns the setting for a port on all IPv4 addresses.
    pub fn everywhere(port: u16) -> Self {
        Self::At((Ipv4Addr::UNSPECIFIED, port).into())
    }

    /// Reads the setting from the cluster's labels. An invalid value counts as none.
    pub fn of(labels: &Labels) -> Option<Self> {
        labels.get(LABEL)?.parse().ok()
    }

    /// Returns the address to listen on, if there is one.
    pub fn address(self) -> Option<SocketAddr> {
        match self {
            Self::Off => None,
            Self::At(address) => Some(address),
        }
    }
}

impl FromStr for UserPort {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        match (text.parse::<u16>(), text.parse::<SocketAddr>()) {
            _ if text == "off" => Ok(Self::Off),
            (Ok(port @ 1..), _) => Ok(Self::everywhere(port)),
            (_, Ok(address)) if address.port() != 0 => Ok(Self::At(address)),
            _ => Err("expected a port such as 2376, IP:PORT, or off"),
        }
    }
}

impl fmt::Display for UserPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::At(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_port_an_address_or_off() {
        for (given, stored) in [
            (" 2376", "0.0.0.0:2376"),
            ("127.0.0.1:1", "127.0.0.1:1"),
            ("[::]:65535", "[::]:65535"),
            ("off", "off"),
        ] {
            let port: UserPort = given.parse().unwrap();
            assert_eq!(port.to_string(), stored);
            assert_eq!(stored.parse(), Ok(port));
        }
        for wrong in ["", "0", "65536", "on", "10.0.0.1", "[::]:0", "m1:2376"] {
            assert!(wrong.parse::<UserPort>().is_err(), "{wrong}");
        }
    }
}
