//! Ranges of IP addresses.

use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use serde::Deserialize;

/// An address, or a range in the notation of CIDR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Network {
    first: IpAddr,
    /// The last bits, in which its addresses differ.
    free_bits: u32,
}

impl Network {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        first(address, self.free_bits) == self.first
            && address.to_canonical().is_ipv4() == self.first.is_ipv4()
    }
}

/// `address` with zeros in its last bits.
fn first(address: IpAddr, free_bits: u32) -> IpAddr {
    let address = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    Ipv6Addr::from_bits(address.to_bits() >> free_bits << free_bits).to_canonical()
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not valid; use an IP address, or a range such as \"10.0.0.0/24\"")
        };
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Ok(bits), str::parse).map_err(|_| wrong())?;
        let free_bits = bits.checked_sub(prefix).ok_or_else(wrong)?;
        if prefix == 0 {
            return Err(format!("with {text:?}, every client could choose its address"));
        }
        let first = first(address, free_bits);
        if first != address.to_canonical() {
            let range = format!("{first}/{}", if first.is_ipv4() { 32 } else { 128 } - free_bits);
            return Err(format!("{text:?} is not valid; use \"{address}\" or \"{range}\""));
        }
        Ok(Self { first, free_bits })
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;

    #[test]
    fn a_range_has_the_addresses_with_its_prefix() {
        for (range, inside, outside) in [
            ("10.0.0.1", "10.0.0.1", "10.0.0.0"),
            ("10.0.0.0/23", "10.0.1.255", "10.0.2.0"),
            ("10.0.0.0/8", "::ffff:10.0.0.1", "::10.0.0.1"),
            ("::ffff:10.0.0.0/104", "10.0.0.1", "11.0.0.1"),
            ("::1", "::1", "127.0.0.1"),
            ("fd00::/8", "fdff::1", "fe00::"),
            ("::/1", "2001:db8::1", "10.0.0.1"),
        ] {
            let network: Network = range.parse().unwrap();
            let has = [inside, outside].map(|it| network.contains(it.parse().unwrap()));
            assert_eq!(has, [true, false], "{range}");
        }
    }

    #[test]
    fn a_wrong_proxy_is_an_error_that_says_what_is_right() {
        let general = "is not valid; use an IP address, or a range such as";
        for (wrong, why) in [
            ("proxy.example.com", general),
            ("10.0.0.1:80", general),
            ("10.0.0.0/33", general),
            ("10.0.0.0/", general),
            ("", general),
            ("10.0.0.7/24", r#"use "10.0.0.7" or "10.0.0.0/24""#),
            ("0.0.0.0/0", "every client could choose its address"),
            ("::/0", "every client could choose its address"),
        ] {
            let text = format!("[web]\ntrusted_proxies = [\"::1\", {wrong:?}]");
            let error = Source::default().parse(&text).unwrap_err().to_string();
            assert!(error.contains(":2: trusted_proxies") && error.contains(why), "{error}");
        }
    }
}
