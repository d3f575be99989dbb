//! A tunnel through an HTTP proxy.
//!
//! Plain HTTP uses one too, so that a proxy's refusal is never taken for the target's answer.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::Uri;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tower::BoxError;

use super::{HEAD_BYTES_MAX, Url};

/// The proxy of one target.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// With `http`.
    pub url: Url,
    /// `USER:PASSWORD`
    pub credentials: Option<String>,
}

impl Proxy {
    pub(super) fn secrets(&self) -> impl Iterator<Item = String> {
        let password = self.credentials.as_ref().and_then(|both| both.split_once(':'));
        self.basic().into_iter().chain(password.map(|(_, password)| password.to_owned()))
    }

    fn basic(&self) -> Option<String> {
        self.credentials.as_ref().map(|both| BASE64_STANDARD.encode(both))
    }

    /// Has the proxy at the other end of `stream` connect it to the host of `to`.
    pub(super) async fn tunnel(&self, stream: &mut TcpStream, to: &Uri) -> Result<(), BoxError> {
        let port = to.port_u16().unwrap_or(if to.scheme_str() == Some("https") { 443 } else { 80 });
        let to = format!("{}:{port}", to.host().unwrap_or_default());
        let login = self.basic().map(|basic| format!("Proxy-Authorization: Basic {basic}\r\n"));
        let login = login.unwrap_or_default();
        let request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{login}\r\n");
        stream.write_all(request.as_bytes()).await?;
        loop {
            match status(stream).await? {
                100..200 => {}
                200..300 => return Ok(()),
                407 => return Err("HTTP status 407; check `proxy_credentials_file`".into()),
                status => return Err(format!("HTTP status {status} for CONNECT").into()),
            }
        }
    }
}

/// Reads single bytes, because what follows the headers is from the target.
async fn status(stream: &mut TcpStream) -> Result<u16, BoxError> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() >= HEAD_BYTES_MAX as usize {
            return Err("its headers are too large".into());
        }
        head.push(stream.read_u8().await.map_err(|_| "it has closed the connection")?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1));
    Ok(status.and_then(|status| status.parse().ok()).ok_or("it does not answer with HTTP")?)
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Proxy").field(&self.url).finish()
    }
}
