//! The part of a target that is not in the log, and the requests that are made with it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_telemetry::traces;
use balsa_tls::TargetTls;
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use http_body_util::Full;
use percent_encoding::percent_decode_str;

use super::connector::Resolver;
use super::secrets::{Secrets, is_version};
use super::{GRPC, OAuth2, Proxy, SigningKey, signature};

/// The URL of a target. Its path and query can be secrets, so no error quotes them.
#[derive(Clone, PartialEq, Eq)]
pub struct Url(pub(super) Uri);

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "is not a URL such as \"https://api.example.com/v1\"";
        if text.contains(|c: char| !c.is_ascii_graphic() || "#{}\"\\".contains(c)) {
            return Err("has a space, `#` or another character that needs percent-encoding");
        }
        let uri: Uri = text.parse().map_err(|_| EXPECTED)?;
        let (Some("http" | "https"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err("does not begin with https:// or http://, which gRPC uses too");
        };
        let has_port = authority.as_str() != authority.host();
        if authority.as_str().contains('@') {
            Err("has a user or a password; use `header_files` with `authorization`")
        } else if authority.host().is_empty() {
            Err(EXPECTED)
        } else if has_port && authority.port_u16().is_none_or(|port| port == 0) {
            Err("has a port that is not 1 to 65535")
        } else {
            Ok(Self(uri))
        }
    }
}

impl Url {
    /// Whether it has `https`.
    pub fn has_tls(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// Whether its query has more than the version of an API.
    pub fn may_have_secret_query(&self) -> bool {
        self.0.query().is_some_and(|query| !query.split('&').all(is_version))
    }

    /// Its scheme, host and port.
    pub fn origin(&self) -> String {
        let authority = self.0.authority().map_or("", |authority| authority.as_str());
        format!("{}://{authority}", self.0.scheme_str().unwrap_or_default())
    }

    /// Appends the path and query of an effect, without the parameters that this URL sets.
    fn join(&self, below: &str) -> Result<Uri, http::Error> {
        let (path, query) = below.split_at(below.find('?').unwrap_or(below.len()));
        let base =
            if path.is_empty() { self.0.path() } else { self.0.path().trim_end_matches('/') };
        let joined = match self.0.query() {
            None => [base, path, query].concat(),
            Some(own) => {
                let is_new = |pair: &&str| own.split('&').all(|set| name(set) != name(pair));
                let added = query.get(1..).into_iter().flat_map(|query| query.split('&'));
                added.filter(is_new).fold(format!("{base}{path}?{own}"), |all, it| all + "&" + it)
            }
        };
        let mut parts = self.0.clone().into_parts();
        parts.path_and_query = Some(joined.try_into()?);
        Ok(Uri::from_parts(parts)?)
    }
}

/// The name of a query's parameter, as a lenient server reads it.
fn name(pair: &str) -> String {
    let name = pair.split_once('=').map_or(pair, |(name, _)| name);
    percent_decode_str(name).decode_utf8_lossy().to_lowercase()
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.origin())
    }
}

/// The settings of a target that only the leader needs.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether handlers get HTTP bodies inflated.
    pub inflate: bool,
    /// Further headers that handlers get, in lower case.
    pub answer_headers: BTreeSet<String>,
    /// The most attempts in a minute.
    pub max_per_minute: Option<u64>,
    /// How long it keeps idempotency keys, if a setting says so.
    pub key_lifetime_ms: Option<u64>,
}

/// Where a target is, and this node's credentials for it.
pub struct Endpoint {
    url: Url,
    pub(crate) options: Options,
    headers: HeaderMap,
    signing_keys: Vec<SigningKey>,
    pub(super) oauth2: Option<Arc<OAuth2>>,
    pub(super) proxy: Option<Proxy>,
    pub(super) tls: Option<TargetTls>,
    pub(super) secrets: Secrets,
    key_header: Option<HeaderName>,
    pub(super) resolver: Resolver,
    pub(super) connections_max: usize,
}

impl Endpoint {
    /// The values of `headers` are secrets.
    ///
    /// # Panics
    ///
    /// If `tls` does not fit the scheme of `url`.
    pub fn new(
        url: Url,
        is_url_secret: bool,
        mut headers: HeaderMap,
        tls: Option<TargetTls>,
    ) -> Self {
        assert_eq!(url.has_tls(), tls.is_some(), "https needs TLS, and http has none");
        headers.values_mut().for_each(|value| value.set_sensitive(true));
        let secrets = Secrets::new(&headers, is_url_secret.then_some(&url.0));
        Self {
            url,
            options: Options::default(),
            headers,
            signing_keys: Vec::new(),
            oauth2: None,
            proxy: None,
            tls,
            secrets,
            key_header: None,
            resolver: Resolver::default(),
            connections_max: usize::MAX,
        }
    }

    /// Replaces the default options.
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Signs each attempt with each of these.
    #[must_use]
    pub fn with_signing_keys(self, signing_keys: Vec<SigningKey>) -> Self {
        let secrets = self.secrets.with(signing_keys.iter().map(SigningKey::text));
        Self { signing_keys, secrets, ..self }
    }

    /// Sends an access token with each attempt.
    #[must_use]
    pub fn with_oauth2(self, oauth2: Option<OAuth2>) -> Self {
        let secrets = self.secrets.with(oauth2.iter().flat_map(OAuth2::secrets));
        Self { oauth2: oauth2.map(Arc::new), secrets, ..self }
    }

    /// Connects through a proxy, also for tokens.
    #[must_use]
    pub fn with_proxy(self, proxy: Option<Proxy>) -> Self {
        let secrets = self.secrets.with(proxy.iter().flat_map(Proxy::secrets));
        Self { proxy, secrets, ..self }
    }

    /// Limits its connections, whatever `max_in_flight` says.
    #[must_use]
    pub fn with_connections(self, connections_max: usize) -> Self {
        Self { connections_max, ..self }
    }

    /// Sends keys in this header, in place of `idempotency-key`.
    #[must_use]
    pub fn with_key_header(self, key_header: Option<HeaderName>) -> Self {
        Self { key_header, ..self }
    }

    /// The state machine has checked the effect. The node's headers replace the module's.
    pub(super) fn request(
        &self,
        effect: &pb::Effect,
        traceparent: &str,
        timeout_ms: u64,
    ) -> Result<Request<Full<Bytes>>, http::Error> {
        let (is_grpc, length) = (effect.method == GRPC, effect.body.len() as u32);
        let (method, body) = match is_grpc {
            true => ("POST", [&[0][..], &length.to_be_bytes(), &effect.body].concat().into()),
            false => (&*effect.method, effect.body.clone()),
        };
        let mut request = Request::builder().method(method).uri(self.url.join(&effect.path)?);
        for pb::Header { name, value } in &effect.headers {
            request = request.header(name, value);
        }
        let mut request = request.body(Full::new(body))?;
        let (headers, fixed) = (request.headers_mut(), HeaderValue::from_static);
        headers.insert(USER_AGENT, fixed("balsa"));
        for (name, value) in &self.headers {
            headers.insert(name, value.clone());
        }
        match &self.key_header {
            Some(name) => headers.insert(name, effect.key.parse()?),
            None => headers.insert("idempotency-key", effect.key.parse()?),
        };
        if !traceparent.is_empty() {
            headers.insert(traces::HEADER, traceparent.parse()?);
        }
        if !self.signing_keys.is_empty() {
            signature::sign(headers, &self.signing_keys, &effect.key, &effect.body)?;
        }
        if is_grpc {
            headers.insert(CONTENT_TYPE, fixed("application/grpc"));
            headers.insert(TE, fixed("trailers"));
            headers.insert("grpc-timeout", format!("{timeout_ms}m").parse()?);
        } else {
            let encoding = if self.options.inflate { "gzip" } else { "identity" };
            headers.insert(ACCEPT_ENCODING, fixed(encoding));
            if ["POST", "PUT", "PATCH"].contains(&method) {
                // hyper leaves out a length of 0, and some servers answer that with 411.
                headers.insert(CONTENT_LENGTH, length.into());
            }
        }
        Ok(request)
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        (&self.url, &self.headers, &self.tls, &self.secrets)
            == (&other.url, &other.headers, &other.tls, &other.secrets)
            && self.options == other.options
            && (&self.signing_keys, &self.oauth2, &self.proxy)
                == (&other.signing_keys, &other.oauth2, &other.proxy)
            && self.connections_max == other.connections_max
            && self.key_header == other.key_header
    }
}

// With this, `Arc` compares addresses first.
impl Eq for Endpoint {}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Endpoint").field(&self.url).finish()
    }
}
