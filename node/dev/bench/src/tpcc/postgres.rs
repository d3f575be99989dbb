//! The part of PostgreSQL's protocol that prepared statements need, without TLS or a password.
//!
//! `pgbench` cannot tell which of its transactions were rolled back, and would need a second copy
//! of the rules that choose the inputs.

use std::fmt;

use anyhow::{Result, anyhow, ensure};
use bytes::BufMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const PROTOCOL_VERSION: u32 = 3 << 16;
/// The settings of a new connection, as node/dev/bench/scripts/benchmarks/postgres.py needs them.
const LOGIN: &[u8] = b"user\0bench\0database\0postgres\0\0";

// The tags of the client's messages.
const PARSE: u8 = b'P';
const BIND: u8 = b'B';
const EXECUTE: u8 = b'E';
const SYNC: u8 = b'S';
// The tags of the server's messages.
const AUTHENTICATION: u8 = b'R';
const ERROR: u8 = b'E';
const READY: u8 = b'Z';

/// An error that the server has reported. The connection is still usable.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rejection {
    /// The SQLSTATE.
    pub(super) code: String,
    message: String,
}

impl Rejection {
    /// Each field of the message is a letter, a text and a zero byte.
    fn parse(body: &[u8]) -> Self {
        let field = |letter: &[u8]| {
            let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(letter));
            String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
        };
        Self { code: field(b"C"), message: field(b"M") }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (SQLSTATE {})", self.message, self.code)
    }
}

pub(super) struct Connection {
    socket: BufReader<TcpStream>,
    /// Messages that are not sent yet.
    outgoing: Vec<u8>,
}

impl Connection {
    pub(super) async fn open(address: &str) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut connection = Self { socket: BufReader::new(socket), outgoing: Vec::new() };
        // Only the first message has no tag.
        connection.outgoing.put_u32(8 + LOGIN.len() as u32);
        connection.outgoing.put_u32(PROTOCOL_VERSION);
        connection.outgoing.put_slice(LOGIN);
        connection.round_trip().await?.map_err(|error| anyhow!("cannot log in: {error}"))?;
        Ok(connection)
    }

    pub(super) async fn prepare(&mut self, name: &str, sql: &str) -> Result<()> {
        // The last two bytes leave the types of the parameters to the server.
        self.queue(PARSE, format!("{name}\0{sql}\0\0\0").as_bytes());
        self.queue(SYNC, &[]);
        self.round_trip().await?.map_err(|error| anyhow!("cannot prepare `{sql}`: {error}"))
    }

    /// Runs a prepared statement as a transaction of its own, and discards its rows.
    pub(super) async fn execute(
        &mut self,
        name: &str,
        parameters: &[String],
    ) -> Result<Result<(), Rejection>> {
        // The portal has no name. An empty list of formats means text.
        let mut bind = format!("\0{name}\0").into_bytes();
        bind.put_u16(0);
        bind.put_u16(parameters.len().try_into()?);
        for parameter in parameters {
            bind.put_u32(parameter.len().try_into()?);
            bind.put_slice(parameter.as_bytes());
        }
        bind.put_u16(0);
        self.queue(BIND, &bind);
        // The same portal, without a limit of rows.
        self.queue(EXECUTE, &[0; 5]);
        self.queue(SYNC, &[]);
        self.round_trip().await
    }

    fn queue(&mut self, tag: u8, body: &[u8]) {
        self.outgoing.put_u8(tag);
        self.outgoing.put_u32(4 + body.len() as u32);
        self.outgoing.put_slice(body);
    }

    /// Sends the queued messages, and reads until the server is ready for more. By then, the server
    /// has committed the transaction.
    async fn round_trip(&mut self) -> Result<Result<(), Rejection>> {
        self.socket.write_all(&self.outgoing).await?;
        self.outgoing.clear();
        let (mut outcome, mut body) = (Ok(()), Vec::new());
        loop {
            let tag = self.socket.read_u8().await.map_err(|error| match &outcome {
                Ok(()) => anyhow!("PostgreSQL has closed the connection: {error}"),
                Err(rejection) => anyhow!("PostgreSQL has closed the connection: {rejection}"),
            })?;
            body.resize(self.socket.read_u32().await?.saturating_sub(4) as usize, 0);
            self.socket.read_exact(&mut body).await?;
            match tag {
                AUTHENTICATION => ensure!(body == [0; 4], "PostgreSQL asks for a password"),
                ERROR => outcome = Err(Rejection::parse(&body)),
                READY => return Ok(outcome),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_its_code_and_message() {
        let rejection = Rejection::parse(b"SERROR\0VERROR\0CTP404\0MCannot\0Fpl_exec.c\0\0");
        assert_eq!(rejection, Rejection { code: "TP404".into(), message: "Cannot".into() });
    }
}
