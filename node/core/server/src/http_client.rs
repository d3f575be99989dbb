//! The HTTP client with which a node gets keys of issuers, files of modules and objects of
//! Kubernetes. It follows no redirects.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, iter, panic, thread};

use reqwest::{Client, ClientBuilder, Proxy, Response, redirect};

use crate::config::{Transport, is_loopback};

/// The first of these that is set names the proxy, for both `http` and `https`.
const PROXY_VARIABLES: [&str; 6] =
    ["ALL_PROXY", "all_proxy", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

/// A client that trusts the CAs in the file `ca`, or else those of the system.
pub(crate) fn for_url(url: &str, ca: Option<PathBuf>) -> Result<ClientBuilder, String> {
    let is_https = Transport::of(url) == Some(Transport::Https);
    let cas = ca.or_else(balsa_tls::system_cas).map(|path| balsa_tls::read_certificates(&path));
    let cas = match cas {
        Some(Ok(cas)) => Some(cas),
        Some(Err(error)) if is_https => return Err(error.to_string()),
        // The server's image has no such file, and plaintext needs none.
        _ => None,
    };

    let client = Client::builder()
        .tls_backend_preconfigured(balsa_tls::https_client(cas))
        .https_only(is_https)
        .http1_only()
        .redirect(redirect::Policy::none())
        // A connection ends with the runtime of `run`.
        .pool_max_idle_per_host(0)
        .user_agent(concat!("balsa/", env!("CARGO_PKG_VERSION")));
    Ok(match proxy().filter(|_| !is_loopback(url)) {
        Some(proxy) => client.proxy(proxy),
        None => client.no_proxy(),
    })
}

fn proxy() -> Option<Proxy> {
    let first_of = |names: &[&str]| {
        names.iter().find_map(|name| env::var(name).ok().filter(|value| !value.is_empty()))
    };
    // The client has no SOCKS, and connects directly.
    let proxy = first_of(&PROXY_VARIABLES).filter(|proxy| !proxy.starts_with("socks"))?;
    let exceptions = first_of(&["NO_PROXY", "no_proxy"]).unwrap_or_default().to_ascii_lowercase();

    Some(Proxy::custom(move |url| {
        let host = url.host_str()?;
        let is_direct = exceptions.split(',').any(|pattern| is_exception(pattern, host));
        (!is_direct).then(|| proxy.clone())
    }))
}

/// Whether an entry of `NO_PROXY` matches a host. The library's own matching has no wildcards
/// within an entry, such as `*.example.com` or `10.*`.
fn is_exception(pattern: &str, host: &str) -> bool {
    if pattern.starts_with(['*', '.']) {
        host.ends_with(pattern.trim_start_matches('*'))
    } else if pattern.ends_with(['*', '.']) {
        host.starts_with(pattern.trim_end_matches('*'))
    } else {
        host == pattern
    }
}

/// Runs `requests`, and blocks for at most `timeout`. They get a thread of their own, because the
/// caller's thread may already belong to a runtime.
pub(crate) fn run<T: Send>(
    timeout: Duration,
    requests: impl Future<Output = Result<T, String>> + Send,
) -> Result<T, String> {
    let run_here = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let result = runtime.block_on(async { tokio::time::timeout(timeout, requests).await });
        // A thread may still look up a host's name.
        runtime.shutdown_background();
        result.map_err(|_| format!("timeout after {timeout:?}"))?
    };

    thread::scope(|scope| {
        let thread = thread::Builder::new().name("http".into()).spawn_scoped(scope, run_here);
        let result = thread.map_err(|error| error.to_string())?.join();
        result.unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

/// The body of a response; `None` if it has more than `bytes_max` bytes.
pub(crate) async fn body(
    mut response: Response,
    bytes_max: usize,
) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > bytes_max {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}

/// Why a request has failed, without its URL, which may be a signed one.
pub(crate) fn cause(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "timeout while connecting".into();
    }

    let error = error.without_url();
    let causes = iter::successors(Some(&error as &dyn Error), |&error| error.source());
    causes.last().unwrap_or(&error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_no_proxy_is_a_host_or_its_start_or_its_end() {
        for pattern in ["*", "id.shop.test", ".shop.test", "*.shop.test", "id.*", "id.shop."] {
            assert!(is_exception(pattern, "id.shop.test"), "{pattern}");
        }
        for pattern in ["", "shop.test", ".id.shop.test", "shop.*", "*.other.test"] {
            assert!(!is_exception(pattern, "id.shop.test"), "{pattern}");
        }
    }
}
