//! Calls in JSON over HTTP/1.1, with the headers of Node.js's `fetch`.

use std::io::Read;

use anyhow::{Result, ensure};
use bytes::Bytes;
use flate2::bufread::GzDecoder;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use uuid::Uuid;

pub(crate) struct Connection {
    requests: SendRequest<Full<Bytes>>,
    host: HeaderValue,
    /// The full name of the service whose methods are called.
    service: &'static str,
    /// Of all bodies, as they were received.
    pub(crate) received_bytes: usize,
}

impl Connection {
    pub(crate) async fn open(address: &str, service: &'static str) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (requests, connection) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection);
        Ok(Self { requests, host: address.try_into()?, service, received_bytes: 0 })
    }

    /// The text of a successful answer. A command gets an idempotency key.
    pub(crate) async fn call(
        &mut self,
        method: &str,
        is_command: bool,
        json: String,
    ) -> Result<String> {
        let (status, text) = self.post(method, is_command, json).await?;
        ensure!(status.is_success(), "{method} has failed with {status}: {text}");
        Ok(text)
    }

    /// Like [`Self::call`], but also returns the response of a call that has failed.
    pub(crate) async fn post(
        &mut self,
        method: &str,
        is_command: bool,
        json: String,
    ) -> Result<(StatusCode, String)> {
        let mut request = Request::post(format!("/{}/{method}", self.service))
            .header(HOST, &self.host)
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .header(ACCEPT_ENCODING, HeaderValue::from_static("gzip, deflate"));
        if is_command {
            request = request.header("idempotency-key", Uuid::now_v7().to_string());
        }
        self.requests.ready().await?;
        let response = self.requests.send_request(request.body(json.into())?).await?;

        let (head, body) = response.into_parts();
        let (body, mut text) = (body.collect().await?.to_bytes(), String::new());
        self.received_bytes += body.len();
        match head.headers.contains_key(CONTENT_ENCODING) {
            true => _ = GzDecoder::new(&body[..]).read_to_string(&mut text)?,
            false => text = String::from_utf8(body.into())?,
        }
        Ok((head.status, text))
    }
}
