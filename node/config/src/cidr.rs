//! Ranges of IP addresses.
//!
//! The configuration names trusted proxies and allowed push endpoints so.

use std::net::IpAddr;

use serde::Deserialize;

/// A range of IP addresses.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub struct Cidr {
    address: IpAddr,
    prefix_bits: u32,
}

impl Cidr {
    /// Parses `ADDRESS/BITS`, or a single address.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits.parse().ok()?)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        let prefix_bits = bits.unwrap_or(bits_max);
        (prefix_bits <= bits_max).then_some(Self {
            address,
            prefix_bits,
        })
    }

    /// Whether the range has this address. A range of IPv4 has no address of IPv6.
    pub fn contains(&self, address: IpAddr) -> bool {
        // The leading zeros of the XOR are the bits that both addresses begin with. So the bits
        // after the prefix do not matter: `10.1.2.3/16` is `10.1.0.0/16`.
        let equal_bits = match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        equal_bits >= self.prefix_bits
    }
}

impl TryFrom<String> for Cidr {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("invalid range; use an IP address, or a CIDR such as 10.1.0.0/16")
    }
}
