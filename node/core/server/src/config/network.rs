//! Ranges of IP addresses.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::Deserialize;

/// An address, or a range in the notation of CIDR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Network(IpNet);

impl Network {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not valid; use an IP address, or a range such as \"10.0.0.0/24\"")
        };
        let range = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        let range: IpNet = range.map_err(|_| wrong())?;

        if range.prefix_len() == 0 {
            return Err(format!("with {text:?}, every client could choose its address"));
        }
        if range != range.trunc() {
            let address = range.addr();
            return Err(format!(
                "{text:?} is not valid; use \"{address}\" or \"{}\"",
                range.trunc()
            ));
        }

        // A range such as ::ffff:10.0.0.0/104 has IPv4 addresses.
        let free_bits = range.max_prefix_len() - range.prefix_len();
        let first = IpNet::from(range.addr().to_canonical());
        IpNet::new(first.addr(), first.max_prefix_len() - free_bits).map(Self).map_err(|_| wrong())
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
            ("010.0.0.0/8", general),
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
