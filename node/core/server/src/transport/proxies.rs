//! The address of a client behind a trusted proxy.
//!
//! Each proxy appends the address that it was called from to `X-Forwarded-For`, so whatever is left
//! of the last entry of a trusted one may be made up. No other header counts: the usual proxies pass
//! on `Forwarded` and `X-Real-IP` as a client has sent them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderName};

use crate::config::Network;

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The networks of `web.trusted_proxies`. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Proxies(Arc<ArcSwap<Vec<Network>>>);

impl Proxies {
    pub(crate) fn set(&self, trusted: &[Network]) {
        self.0.store(Arc::new(trusted.to_vec()));
    }

    pub(super) fn trusts(&self, address: IpAddr) -> bool {
        self.0.load().iter().any(|network| network.contains(address))
    }

    /// The client of a request on a connection `from` this address. If a trusted proxy names none,
    /// it is the client itself.
    pub(super) fn client(&self, mut from: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        while self.trusts(from)
            && let Some(hop) = hops.next().and_then(address)
        {
            from = hop;
        }
        from
    }
}

/// An entry of the header. Some proxies add a port, or brackets.
fn address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse().map(|it: SocketAddr| it.ip()));
    Some(address.ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn client(from: &str, lines: &[&[u8]]) -> String {
        let proxies = Proxies::default();
        proxies.set(&["10.0.0.0/8", "fd00::/8"].map(|it| it.parse().unwrap()));
        let mut headers = HeaderMap::new();
        headers.insert("forwarded", HeaderValue::from_static("for=192.0.2.66"));
        headers.insert("x-real-ip", HeaderValue::from_static("192.0.2.66"));
        for line in lines {
            headers.append("x-forwarded-for", HeaderValue::from_bytes(line).unwrap());
        }
        proxies.client(from.parse().unwrap(), &headers).to_string()
    }

    #[test]
    fn only_a_trusted_proxy_is_believed() {
        assert_eq!(client("10.0.0.1", &[b"192.0.2.1"]), "192.0.2.1");
        assert_eq!(client("fd00::1", &[b"192.0.2.1"]), "192.0.2.1");
        assert_eq!(client("11.0.0.1", &[b"192.0.2.1, 10.0.0.1"]), "11.0.0.1");
        assert_eq!(client("127.0.0.1", &[b"192.0.2.1"]), "127.0.0.1");
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        for (lines, expected) in [
            (&[][..], "10.0.0.1"),
            (&[&b"192.0.2.66, 192.0.2.1"[..]], "192.0.2.1"),
            (&[b"192.0.2.66,192.0.2.1 ,\t10.0.0.2, fd00::2"], "192.0.2.1"),
            (&[b"192.0.2.66", b"192.0.2.1", b"::ffff:10.0.0.2"], "192.0.2.1"),
            (&[b"10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            (&[b"192.0.2.1:4711"], "192.0.2.1"),
            (&[b"::ffff:192.0.2.1"], "192.0.2.1"),
            (&[b"2001:DB8::1"], "2001:db8::1"),
            (&[b"[2001:db8::1]"], "2001:db8::1"),
            (&[b"[2001:db8::1]:4711"], "2001:db8::1"),
            (&[b"\xff\", 192.0.2.1"], "192.0.2.1"),
            (&[b"192.0.2.66, unknown"], "10.0.0.1"),
            (&[b"192.0.2.66, \xff, 10.0.0.2"], "10.0.0.2"),
            (&[b"192.0.2.66,"], "10.0.0.1"),
            (&[b"192.0.2.66", b""], "10.0.0.1"),
        ] {
            assert_eq!(client("10.0.0.1", lines), expected, "{lines:?}");
        }
    }
}
