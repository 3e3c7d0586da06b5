//! Sets of ports, and the labels in which `compose up` lists the ports that a file leaves to the
//! defaults. See "Where a port is open" in `design/networks.md`.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use crate::service::Protocol;

/// The start of the service labels that hold a [`PortSet`] of published ports. The number 0 stands
/// for the ports whose number the cluster chooses.
pub const LABEL_PREFIX: &str = "swarmctl.ports.";

/// Lists the ports for which the file gives neither an address nor an interface.
pub const WITHOUT_ADDRESS_LABEL: &str = "swarmctl.ports.without-address";

/// Lists the ports for which the file does not choose the nodes.
pub const WITHOUT_MODE_LABEL: &str = "swarmctl.ports.without-mode";

/// Lists the ports that lead to a database which shares the service's network namespace.
pub const OF_DATABASES_LABEL: &str = "swarmctl.ports.of-databases";

/// All protocols that a port can have.
pub const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// A set of ports, written as in `80/tcp,8000-8010/udp`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PortSet(Vec<(Protocol, RangeInclusive<u32>)>);

impl PortSet {
    /// Reads a set, and skips the entries that are malformed.
    pub fn read(text: &str) -> Self {
        let range = |entry: &str| {
            let (numbers, name) = entry.split_once('/')?;
            let protocol = PROTOCOLS.into_iter().find(|protocol| protocol.name() == name)?;
            let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
            Some((protocol, first.parse::<u32>().ok()?..=last.parse::<u32>().ok()?))
        };
        Self(text.split(',').filter_map(range).collect())
    }

    /// Adds a range, which extends the last one if it follows that directly.
    pub fn push(&mut self, protocol: Protocol, numbers: RangeInclusive<u32>) {
        if let Some((last_protocol, last)) = self.0.last_mut()
            && *last_protocol == protocol
            && last.end().checked_add(1) == Some(*numbers.start())
        {
            *last = *last.start()..=*numbers.end();
        } else {
            self.0.push((protocol, numbers));
        }
    }

    /// Returns whether the set has a port.
    pub fn contains(&self, protocol: Protocol, number: u32) -> bool {
        self.0.iter().any(|(known, numbers)| *known == protocol && numbers.contains(&number))
    }

    /// Returns whether the set has no port.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges, in the order in which they were added.
    pub fn ranges(&self) -> &[(Protocol, RangeInclusive<u32>)] {
        &self.0
    }

    /// Keeps only the first `count` ranges.
    pub fn truncate(&mut self, count: usize) {
        self.0.truncate(count);
    }
}

impl FromIterator<(Protocol, u32)> for PortSet {
    fn from_iter<T: IntoIterator<Item = (Protocol, u32)>>(ports: T) -> Self {
        let mut set = Self::default();
        for (protocol, number) in BTreeSet::from_iter(ports) {
            set.push(protocol, number..=number);
        }
        set
    }
}

impl fmt::Display for PortSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (protocol, numbers)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            write!(f, "{separator}{}", numbers.start())?;
            if numbers.start() != numbers.end() {
                write!(f, "-{}", numbers.end())?;
            }
            write!(f, "/{}", protocol.name())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Protocol::{Tcp, Udp};

    #[test]
    fn neighbors_form_a_range_and_the_text_reads_back() {
        let ports = [(Udp, 83), (Tcp, 82), (Tcp, 80), (Tcp, 81), (Tcp, 80), (Tcp, 0)];
        let set = PortSet::from_iter(ports);

        assert_eq!(set.to_string(), "0/tcp,80-82/tcp,83/udp");
        assert_eq!(PortSet::read(&set.to_string()), set);
        assert!(set.contains(Tcp, 81) && !set.contains(Tcp, 83) && !set.contains(Udp, 82));
    }

    #[test]
    fn a_malformed_entry_does_not_hide_the_others() {
        assert_eq!(PortSet::read("x,1/icmp,-/tcp,,5/tcp,7").to_string(), "5/tcp");
    }
}
