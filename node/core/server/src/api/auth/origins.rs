//! Which web pages may call a node.
//!
//! Any web page can make a browser send requests to any address that its user can reach, even to
//! 127.0.0.1. The header `Origin` names the page, except in some GET requests, such as those for
//! images. In these, `Sec-Fetch-Site` tells whether the page is from the node. Browsers send it to
//! HTTPS and local addresses only.
//!
//! With DNS rebinding, the host name of a page resolves to the node after the page was loaded, and
//! the page seems to be from the node. So browsers may only use host names that an attacker cannot
//! register. A request with TLS or with a valid token can have any name: the browser has checked it
//! against the node's certificate, or the caller knows a secret that the page does not.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderValue, Method, Request};

use crate::config::{Config, LOCAL_PAGES, is_loopback};

/// Names in private networks.
const PRIVATE: [&str; 4] = [".localhost", ".local", ".internal", ".svc"];

/// The pages of `[web]`, and the hosts that browsers may use. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Origins(Arc<ArcSwap<Known>>);

#[derive(Default)]
struct Known {
    origins: Vec<String>,
    /// The host names of the nodes, of `origins` and of `hosts`.
    hosts: Vec<String>,
    allows_local: bool,
}

impl Origins {
    pub(crate) fn set(&self, config: &Config) {
        let nodes = config.cluster.nodes.iter().map(|node| &node.member);
        let nodes = nodes.chain(&config.cluster.beyond).map(|member| &*member.client_addr);
        let origins = config.web.origins.clone();
        let pages = origins.iter().filter_map(|origin| Some(origin.split_once("://")?.1));
        let hosts = nodes.chain(pages).chain(config.web.hosts.iter().map(String::as_str));
        let hosts = hosts.filter_map(|host| host.parse().ok());
        let hosts = hosts.map(|host| host_name(&host)).collect();
        let allows_local = config.settings.source.env.iter().any(|(name, _)| name == LOCAL_PAGES);
        self.0.store(Arc::new(Known { origins, hosts, allows_local }));
    }

    /// Whether a request can be from a page whose host name was made to resolve to this node.
    pub(crate) fn may_be_rebound<T>(&self, request: &Request<T>) -> bool {
        // Browsers send `Origin` with all other methods.
        let may_be_page = request.headers().contains_key(ORIGIN)
            || [Method::GET, Method::HEAD].contains(request.method());
        may_be_page && !host(request).is_some_and(|host| self.0.load().is_safe(&host_name(&host)))
    }

    /// Returns the origin of an allowed page that is not from this node, and refuses other pages.
    /// `is_safe`: DNS rebinding is ruled out.
    pub(crate) fn check<T>(
        &self,
        request: &Request<T>,
        is_safe: bool,
    ) -> Result<Option<HeaderValue>, String> {
        let origin = request.headers().get(ORIGIN);
        if origin.is_none() && ![Method::GET, Method::HEAD].contains(request.method()) {
            return Ok(None);
        }
        let known = self.0.load();
        let host = host(request).filter(|_| is_safe).ok_or(
            "This is not a host name of the node. Add it to `hosts` of [web] in balsa.toml, or use \
             TLS or a token.\n",
        )?;
        let Some(origin) = origin else {
            let header = |name: &'static str| request.headers().get(name)?.to_str().ok();
            let is_foreign = header("sec-fetch-site").is_some_and(|site| site.ends_with("-site"));
            return match is_foreign && header("sec-fetch-dest") != Some("document") {
                true => Err("Pages of other hosts may only link to this node.\n".into()),
                false => Ok(None),
            };
        };
        let name = origin.to_str().unwrap_or_default();
        if name.split_once("://").is_some_and(|(_, page)| host == *page) {
            return Ok(None);
        }
        let is_listed = known.origins.iter().any(|allowed| allowed.eq_ignore_ascii_case(name));
        if is_listed || (known.allows_local && is_loopback(name)) {
            return Ok(Some(origin.clone()));
        }
        Err(format!(
            "Pages of {name} may not call this node. To allow it, add {name:?} to `origins` of \
             [web] in balsa.toml.\n"
        ))
    }
}

impl Known {
    /// Whether this is a host name that an attacker cannot register.
    fn is_safe(&self, host: &str) -> bool {
        !host.contains('.')
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || PRIVATE.iter().any(|domain| host.ends_with(domain))
            || self.hosts.iter().any(|known| known == host)
    }
}

/// The host that a request is for.
fn host<T>(request: &Request<T>) -> Option<Authority> {
    let header = || request.headers().get(HOST)?.to_str().ok()?.parse().ok();
    request.uri().authority().cloned().or_else(header)
}

/// In lower case, without a port and a final dot.
fn host_name(host: &Authority) -> String {
    host.host().trim_end_matches('.').to_ascii_lowercase()
}
