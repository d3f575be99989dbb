//! A target of effects on loopback. It speaks HTTP/1.1 by hand, so that it can also break it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// A request that has arrived whole.
#[derive(Debug, Clone, Default)]
pub(crate) struct Received {
    pub(crate) method: String,
    /// With the query.
    pub(crate) path: String,
    /// With names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    /// Counts the requests with its key, from 1.
    pub(crate) attempt: usize,
}

impl Received {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(its, _)| its == name).map(|(_, value)| value.as_str())
    }

    /// Its idempotency key.
    pub(crate) fn key(&self) -> &str {
        self.header("idempotency-key").unwrap_or_default()
    }
}

/// What the target does with a request.
#[derive(Debug, Clone)]
pub(crate) enum Act {
    /// Writes these bytes, and reads the next request.
    Write(Vec<u8>),
    /// Closes the connection.
    Close,
    /// Says nothing until the node closes the connection.
    Hang,
    Wait(Duration),
    InTurn(Vec<Act>),
}

impl Act {
    /// A response with JSON.
    pub(crate) fn answer(status: u16, body: &str) -> Self {
        Self::answer_with(status, &[("content-type", "application/json")], body)
    }

    pub(crate) fn answer_with(status: u16, headers: &[(&str, &str)], body: &str) -> Self {
        let headers: String =
            headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let head = format!("HTTP/1.1 {status} \r\n{headers}content-length: {}\r\n", body.len());
        Self::Write(format!("{head}\r\n{body}").into())
    }

    async fn run(self, stream: &mut BufReader<TcpStream>) -> io::Result<()> {
        match self {
            Self::Write(bytes) => stream.write_all(&bytes).await?,
            Self::Close => return Err(io::ErrorKind::ConnectionAborted.into()),
            Self::Hang => _ = stream.read_to_end(&mut Vec::new()).await?,
            Self::Wait(time) => tokio::time::sleep(time).await,
            Self::InTurn(acts) => {
                for act in acts {
                    Box::pin(act.run(stream)).await?;
                }
            }
        }
        Ok(())
    }
}

/// Dropping it closes its port and its connections.
pub(crate) struct Target {
    url: String,
    state: Arc<Mutex<State>>,
    server: JoinHandle<()>,
}

struct State {
    script: Box<dyn FnMut(&Received) -> Act + Send>,
    received: Vec<Received>,
}

impl Target {
    /// Serves on a free port. `script` sees one request at a time.
    pub(crate) async fn start(script: impl FnMut(&Received) -> Act + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State { script: Box::new(script), received: Vec::new() }));
        Self { url, server: tokio::spawn(accept(listener, state.clone())), state }
    }

    /// `http://127.0.0.1:PORT`
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Replaces the script.
    pub(crate) fn script(&self, script: impl FnMut(&Received) -> Act + Send + 'static) {
        self.state.lock().script = Box::new(script);
    }

    /// All requests so far.
    pub(crate) fn received(&self) -> Vec<Received> {
        self.state.lock().received.clone()
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl State {
    fn take(&mut self, mut request: Received) -> Act {
        request.attempt = 1 + self.received.iter().filter(|it| it.key() == request.key()).count();
        self.received.push(request.clone());
        (self.script)(&request)
    }
}

async fn accept(listener: TcpListener, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve(BufReader::new(stream), state.clone()));
    }
}

async fn serve(mut stream: BufReader<TcpStream>, state: Arc<Mutex<State>>) -> Option<()> {
    loop {
        let request = read(&mut stream).await?;
        let act = state.lock().take(request);
        act.run(&mut stream).await.ok()?;
    }
}

async fn read(stream: &mut BufReader<TcpStream>) -> Option<Received> {
    let mut lines = stream.lines();
    let first = lines.next_line().await.ok()??;
    let mut words = first.split(' ').map(str::to_owned);
    let mut request =
        Received { method: words.next()?, path: words.next()?, ..Received::default() };
    while let Some((name, value)) = lines.next_line().await.ok()??.split_once(':') {
        request.headers.push((name.to_lowercase(), value.trim().into()));
    }
    request.body = vec![0; request.header("content-length").unwrap_or("0").parse().ok()?];
    stream.read_exact(&mut request.body).await.ok()?;
    Some(request)
}
