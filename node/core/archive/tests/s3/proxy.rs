//! An HTTP proxy that injects faults. It serves one request on each connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// The proxy itself answers, with this status and no body.
    Status(u16),
    /// The same, with a body.
    Answer(u16, &'static str),
    /// 503 SlowDown.
    Throttle,
    Delay(Duration),
    /// No answer, until the client gives up.
    Hang,
    /// The connection breaks when the server has half of the request's body.
    CutRequest,
    /// The server acts, and the connection breaks before the answer.
    LoseAnswer,
    /// The connection breaks after this many bytes of the answer.
    CutAnswer(u64),
    /// The connection falls silent after this many bytes of the answer.
    StallAnswer(u64),
}

type Faults = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

struct State {
    faults: Faults,
    requests: Vec<String>,
}

pub(crate) struct Proxy {
    port: u16,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    /// Without the port of a server, there are only injected answers.
    pub(crate) fn start(server: Option<u16>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let state = Arc::new(Mutex::new(State { faults: Box::new(|_| None), requests: vec![] }));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                thread::spawn(move || {
                    let _ = serve(&client, server, &state);
                    client.shutdown(Shutdown::Both)
                });
            }
        });
        Self { port, state }
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// From now on, `faults` is asked about each request, such as `PUT /bucket/key?partNumber=1`.
    pub(crate) fn inject(&self, faults: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        self.state.lock().faults = Box::new(faults);
    }

    /// The first line and the headers of each request so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state.lock().requests.clone()
    }
}

fn serve(mut client: &TcpStream, server: Option<u16>, state: &Mutex<State>) -> io::Result<()> {
    let (head, body) = read_request(client)?;
    let fault = {
        let mut state = state.lock();
        state.requests.push(head.clone());
        (state.faults)(head.split(" HTTP/").next().unwrap_or_default())
    };
    match fault {
        Some(Fault::Status(status)) => return answer(client, status, ""),
        Some(Fault::Answer(status, body)) => return answer(client, status, body),
        Some(Fault::Throttle) => {
            return answer(client, 503, "<Error><Code>SlowDown</Code></Error>");
        }
        Some(Fault::Hang) => return drain(client),
        Some(Fault::Delay(delay)) => thread::sleep(delay),
        _ => {}
    }
    let Some(port) = server else { return answer(client, 404, "") };
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    server.set_nodelay(true)?;
    server.write_all(format!("{}\r\nconnection: close\r\n\r\n", head.trim_end()).as_bytes())?;
    if let Some(Fault::CutRequest) = fault {
        return server.write_all(&body[..body.len() / 2]);
    }
    // The server may refuse a request without reading its body.
    let _ = server.write_all(&body);
    let limit = match fault {
        Some(Fault::LoseAnswer) => return drain(&server),
        Some(Fault::CutAnswer(bytes) | Fault::StallAnswer(bytes)) => bytes,
        _ => u64::MAX,
    };
    io::copy(&mut server.take(limit), &mut client)?;
    if let Some(Fault::StallAnswer(_)) = fault { drain(client) } else { Ok(()) }
}

fn read_request(client: &TcpStream) -> io::Result<(String, Vec<u8>)> {
    let (mut reader, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = |line: &str| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let mut body = vec![0; head.lines().find_map(length).unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok((head, body))
}

fn answer(mut client: &TcpStream, status: u16, body: &str) -> io::Result<()> {
    let headers = format!("connection: close\r\netag: \"1\"\r\ncontent-length: {}", body.len());
    client.write_all(format!("HTTP/1.1 {status} Injected\r\n{headers}\r\n\r\n{body}").as_bytes())
}

fn drain(mut stream: &TcpStream) -> io::Result<()> {
    io::copy(&mut stream, &mut io::sink()).map(drop)
}
