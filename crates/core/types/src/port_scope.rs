//! Where the routing mesh opens a published port.
//!
//! SwarmKit's message has no field for that, so the scope is the port's name, which every client
//! keeps: `swarm.only:ADDRESS_OR_INTERFACE;CONSTRAINT;CONSTRAINT`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use crate::service::{LOCALHOST_PORT, PortConfig};

/// The name prefix of a scoped port. A port on 127.0.0.1 of all nodes uses [`LOCALHOST_PORT`].
pub const PREFIX: &str = "swarm.only:";

/// Longest name of a Linux interface.
const INTERFACE_CHARS_MAX: usize = 15;

/// The maximum number of constraints of a port.
const CONSTRAINTS_MAX: usize = 8;

/// The address or interface that a port is bound to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Bind {
    /// All addresses.
    #[default]
    Any,
    /// One address, on the nodes that have it.
    Address(IpAddr),
    /// One interface. Connections from the node itself are also accepted.
    Interface(String),
    /// Several addresses. Only the leader's defaults bind a port like this, and no spec can.
    Addresses(Vec<IpAddr>),
}

/// Where a port is open.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortScope {
    /// The address or interface on each node.
    pub bind: Bind,
    /// The constraints that a node must match to open the port.
    pub constraints: Vec<String>,
}

impl Bind {
    /// Parses an address, with or without brackets. An empty or unspecified one gives
    /// [`Self::Any`].
    ///
    /// # Errors
    /// If no port can be opened there.
    pub fn address(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::Any);
        }

        let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
        let address = bare
            .unwrap_or(text)
            .parse::<IpAddr>()
            .map_err(|_| format!("{text:?} is not an IP address"))?;
        match address.to_canonical() {
            any if any.is_unspecified() => Ok(Self::Any),
            IpAddr::V6(ip) if ip.is_loopback() => {
                Err("a port cannot be published on ::1; use 127.0.0.1".to_owned())
            }
            IpAddr::V6(ip) if ip.is_unicast_link_local() => {
                Err(format!("a port cannot be published on link-local {ip}"))
            }
            ip if ip.is_multicast() => Err(format!("{ip} is a multicast address")),
            ip => Ok(Self::Address(ip)),
        }
    }

    /// Reads the name of an interface.
    ///
    /// # Errors
    /// If the name is invalid.
    pub fn interface(name: &str) -> Result<Self, String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        let is_name = (1..=INTERFACE_CHARS_MAX).contains(&name.len())
            && name.chars().all(is_plain)
            && name.parse::<IpAddr>().is_err();
        if is_name {
            Ok(Self::Interface(name.to_owned()))
        } else {
            Err(format!("{name:?} is not the name of an interface"))
        }
    }
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Address(IpAddr::V4(address)) => write!(f, "{address}"),
            Self::Address(IpAddr::V6(address)) => write!(f, "[{address}]"),
            Self::Interface(name) => f.write_str(name),
            Self::Addresses(addresses) => {
                let texts: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
                f.write_str(&texts.join(","))
            }
        }
    }
}

impl PortScope {
    /// The scope of a port with this name.
    ///
    /// # Errors
    /// If the name begins with [`PREFIX`] and is not a scope.
    pub fn read(name: &str) -> Result<Self, String> {
        let Some(text) = name.strip_prefix(PREFIX) else {
            let bind = match name {
                LOCALHOST_PORT => Bind::Address(Ipv4Addr::LOCALHOST.into()),
                _ => Bind::Any,
            };
            return Ok(Self { bind, constraints: Vec::new() });
        };

        let mut parts = text.split(';');
        let bind = match parts.next().unwrap_or_default() {
            "*" => Bind::Any,
            target if target.starts_with('[') || target.parse::<IpAddr>().is_ok() => {
                Bind::address(target)?
            }
            target => Bind::interface(target)?,
        };

        let constraints: Vec<_> = parts.take(CONSTRAINTS_MAX + 1).map(str::to_owned).collect();
        if constraints.len() <= CONSTRAINTS_MAX {
            Ok(Self { bind, constraints })
        } else {
            Err(format!("a port has at most {CONSTRAINTS_MAX} constraints"))
        }
    }

    /// The name that gives a port this scope; empty for one that is open everywhere.
    ///
    /// # Errors
    /// If [`Self::read`] would not return this scope.
    pub fn name(&self) -> Result<String, String> {
        let name = match (&self.bind, &self.constraints[..]) {
            (Bind::Any, []) => String::new(),
            (Bind::Address(IpAddr::V4(Ipv4Addr::LOCALHOST)), []) => LOCALHOST_PORT.to_owned(),
            (bind, []) => format!("{PREFIX}{bind}"),
            (bind, all) => format!("{PREFIX}{bind};{}", all.join(";")),
        };
        if Self::read(&name)? == *self {
            Ok(name)
        } else {
            Err("the constraint of a port cannot contain a semicolon".to_owned())
        }
    }
}

impl PortConfig {
    /// Returns whether the port's name begins with [`PREFIX`]. Stock engines ignore the scope and
    /// would open such a port everywhere.
    pub fn is_scoped(&self) -> bool {
        self.name.starts_with(PREFIX)
    }

    /// Returns the scope, or `None` if it is invalid, in which case the port is opened nowhere.
    pub fn scope(&self) -> Option<PortScope> {
        PortScope::read(&self.name).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn rejects_interface_names_that_could_inject_firewall_rules() {
        for bad in ["", "a b", "a\"", "eth*", "10.0.0.1", "sixteen-letters0"] {
            assert!(Bind::interface(bad).is_err(), "{bad}");
        }
        assert!(PortScope::read("swarm.only:eth0\" accept").is_err());
    }

    proptest! {
        #[test]
        fn valid_scopes_round_trip_through_the_port_name(
            address: IpAddr,
            interface in "[a-z0-9.]{0,17}",
            constraints in proptest::collection::vec("[a-z=;:*]{0,6}", 0..10),
        ) {
            let binds = [Bind::address(&address.to_string()), Bind::interface(&interface)];
            for bind in binds.into_iter().flatten().chain([Bind::Any]) {
                let scope = PortScope { bind, constraints: constraints.clone() };
                let fits = constraints.len() <= 8 && !constraints.concat().contains(';');
                let read = scope.name().and_then(|name| PortScope::read(&name));
                prop_assert_eq!(read.ok(), fits.then_some(scope));
            }
        }
    }
}
