//! Asks the HTTP port of a node whether it is ready or alive.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::error::Error;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// A list of checks is a few hundred bytes.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// Whether the node at `http` is ready; else the first check that fails.
pub(crate) async fn ready(http: &str) -> Result<(), String> {
    let (ok, text) =
        get(http, "/readyz?verbose", TIMEOUT).await.map_err(|error| error.to_string())?;
    let failed = text.lines().find(|line| line.starts_with("[-]")).unwrap_or("not ready");
    if ok { Ok(()) } else { Err(failed.into()) }
}

/// Whether the status is 200, and the body.
pub(crate) async fn get(
    http: &str,
    path: &str,
    timeout: Duration,
) -> Result<(bool, String), Error> {
    let answer = tokio::time::timeout(timeout, ask(http, path)).await;
    let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    answer.map_err(|error| Error::Http { http: http.into(), error })
}

/// HTTP/1.0, in which the answer ends with the connection and is never sent in chunks.
async fn ask(http: &str, path: &str) -> io::Result<(bool, String)> {
    let mut stream = TcpStream::connect(http).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {http}\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await?;
    let (head, text) = answer.split_once("\r\n\r\n").unwrap_or_default();
    match head.split(' ').nth(1) {
        Some(code @ ("200" | "503")) => Ok((code == "200", text.into())),
        _ => Err(io::Error::other("it is not a node's HTTP port")),
    }
}
