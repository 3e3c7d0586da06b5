//! IP subnets in CIDR notation, such as `10.0.0.0/24`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// An IPv4 or IPv6 subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    base: IpAddr,
    prefix_len: u8,
}

/// An error from parsing a subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a subnet such as 10.0.0.0/24")]
pub struct ParseSubnetError;

impl Subnet {
    /// The subnet of an address; `None` if the prefix is longer than the address.
    pub fn of(addr: IpAddr, prefix_len: u8) -> Option<Self> {
        let bits = width(addr);
        let host_bits = u32::from(bits.checked_sub(prefix_len)?);
        let mask = u128::MAX.checked_shl(host_bits).unwrap_or(0);
        Some(Self { base: in_family_of(addr, number(addr) & mask), prefix_len })
    }

    /// Returns the subnet that contains only this address.
    pub fn single(addr: IpAddr) -> Self {
        Self { base: addr, prefix_len: width(addr) }
    }

    /// Its first address.
    pub fn base(self) -> IpAddr {
        self.base
    }

    /// Returns the prefix length in bits.
    pub fn prefix_len(self) -> u8 {
        self.prefix_len
    }

    /// Whether it is one address.
    pub fn is_single(self) -> bool {
        self.prefix_len == width(self.base)
    }

    /// Whether an address is in it.
    pub fn contains(self, addr: IpAddr) -> bool {
        Self::of(addr, self.prefix_len) == Some(self)
    }

    /// Returns whether the address is a usable host address of the subnet.
    pub fn has_host(self, addr: IpAddr) -> bool {
        let hosts = self.hosts();
        self.contains(addr) && hosts.is_some_and(|hosts| hosts.contains(&number(addr)))
    }

    /// Whether all of another subnet is in it.
    pub fn includes(self, other: Self) -> bool {
        other.prefix_len >= self.prefix_len && self.contains(other.base)
    }

    /// Whether any address is in both.
    pub fn overlaps(self, other: Self) -> bool {
        self.includes(other) || other.includes(self)
    }

    /// Returns the host addresses as numbers: all but the first and the last. Returns `None` if
    /// there are fewer than two.
    pub fn hosts(self) -> Option<RangeInclusive<u128>> {
        let host_bits = width(self.base) - self.prefix_len;
        if !(2..128).contains(&host_bits) {
            return None;
        }
        let first = number(self.base);
        Some(first + 1..=first + (1 << host_bits) - 2)
    }

    /// The number of its last address.
    pub fn last(self) -> u128 {
        let host_bits = u32::from(width(self.base) - self.prefix_len);
        number(self.base) | !u128::MAX.checked_shl(host_bits).unwrap_or(0)
    }

    /// The address with this number, of the family of this subnet.
    pub fn address(self, number: u128) -> IpAddr {
        in_family_of(self.base, number)
    }

    /// Splits the subnet into subnets of this prefix length. A shorter prefix yields none.
    pub fn parts(self, prefix_len: u8) -> impl Iterator<Item = Self> {
        let bits = width(self.base);
        let is_part = (self.prefix_len..=bits).contains(&prefix_len);
        let count = is_part.then(|| 1u128.checked_shl(u32::from(prefix_len - self.prefix_len)));
        let count = count.map_or(0, |count| count.unwrap_or(u128::MAX));
        let size = u32::from(bits.saturating_sub(prefix_len));
        (0..count).filter_map(move |at| {
            let base = number(self.base) + at.checked_shl(size)?;
            Self::of(in_family_of(self.base, base), prefix_len)
        })
    }
}

impl FromStr for Subnet {
    type Err = ParseSubnetError;

    fn from_str(text: &str) -> Result<Self, ParseSubnetError> {
        let (addr, prefix_len) = text.split_once('/').ok_or(ParseSubnetError)?;
        let addr = addr.parse().map_err(|_| ParseSubnetError)?;
        let prefix_len = prefix_len.parse().map_err(|_| ParseSubnetError)?;
        Self::of(addr, prefix_len).ok_or(ParseSubnetError)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.prefix_len)
    }
}

/// Converts an address of either family to a number.
pub fn number(addr: IpAddr) -> u128 {
    match addr {
        IpAddr::V4(addr) => addr.to_bits().into(),
        IpAddr::V6(addr) => addr.to_bits(),
    }
}

fn in_family_of(family: IpAddr, number: u128) -> IpAddr {
    match (family, u32::try_from(number)) {
        (IpAddr::V4(_), Ok(number)) => Ipv4Addr::from_bits(number).into(),
        _ => Ipv6Addr::from_bits(number).into(),
    }
}

fn width(addr: IpAddr) -> u8 {
    if addr.is_ipv4() { 32 } else { 128 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().unwrap()
    }

    #[test]
    fn parsing_clears_host_bits_and_rejects_invalid_subnets() {
        assert_eq!(subnet("10.1.2.3/16").to_string(), "10.1.0.0/16");
        assert_eq!(subnet("fd00::7/64").to_string(), "fd00::/64");
        assert_eq!(subnet("0.0.0.0/0").to_string(), "0.0.0.0/0");
        for text in ["10.0.0.0", "10.0.0.0/33", "blue/24", "10.0.0.0/x", "::/129"] {
            assert!(text.parse::<Subnet>().is_err(), "{text}");
        }
    }

    #[test]
    fn subnets_overlap_where_one_is_in_the_other() {
        let (large, small, other) =
            (subnet("10.1.0.0/16"), subnet("10.1.2.0/24"), subnet("10.2.0.0/24"));
        assert!(large.overlaps(small) && small.overlaps(large) && !small.overlaps(other));
        assert!(large.includes(small) && !small.includes(large));
        assert!(!subnet("::/0").overlaps(large), "of another family");
        let everything = subnet("::/0");
        assert!(everything.contains("fd00::1".parse().unwrap()));
    }

    #[test]
    fn hosts_are_all_but_the_first_and_the_last() {
        let hosts = subnet("10.0.1.0/29").hosts().unwrap();
        let shown = |n: &u128| subnet("10.0.1.0/29").address(*n).to_string();
        assert_eq!(shown(hosts.start()), "10.0.1.1");
        assert_eq!(shown(hosts.end()), "10.0.1.6");
        assert_eq!(subnet("10.0.1.0/31").hosts(), None);
    }

    #[test]
    fn splits_a_pool_into_subnets() {
        let parts: Vec<_> = subnet("10.0.0.0/22").parts(24).map(|p| p.to_string()).collect();
        assert_eq!(parts, ["10.0.0.0/24", "10.0.1.0/24", "10.0.2.0/24", "10.0.3.0/24"]);
        assert_eq!(subnet("10.0.0.0/24").parts(16).count(), 0);
        assert_eq!(subnet("10.0.0.0/24").parts(24).count(), 1);
        assert_eq!(subnet("fd00::/48").parts(64).take(3).count(), 3);
    }
}
