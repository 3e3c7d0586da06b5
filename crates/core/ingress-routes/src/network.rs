//! IP networks, each as an address and a prefix length.

use std::net::IpAddr;

/// An address and a prefix length.
pub type Network = (IpAddr, u8);

/// Reads an address, or a network in CIDR notation.
pub fn parse(text: &str) -> Option<Network> {
    let (address, length) = text.split_once('/').map_or((text, None), |(a, l)| (a, Some(l)));
    let address: IpAddr = address.parse().ok()?;
    let bits = if address.is_ipv4() { 32 } else { 128 };
    let length = length.map_or(Some(bits), |length| length.parse().ok())?;
    (length <= bits).then_some((address, length))
}

/// Returns whether an address is in a network.
pub fn contains((network, length): Network, address: IpAddr) -> bool {
    let bits = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    };
    let common = (bits(network) ^ bits(address)).leading_zeros();
    network.is_ipv4() == address.is_ipv4() && common >= u32::from(length)
}
