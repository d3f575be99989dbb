//! The payment service. It fails, hangs, goes away, and never gives the same answer twice.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use rand::{random_bool, random_range};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::record::Record;
use super::shop::Plan;
use crate::clients::pause;
use crate::kernel::{self, WORLD};
use crate::report::count;

const PORT: u16 = 8400;
const TIMEOUT: Duration = Duration::from_millis(1500);
const KEY_LIFETIME: Duration = Duration::from_secs(4);
/// What most real services promise. The default of `key_lifetime_ms` must be safe for them.
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Two readings of the majority's clock can differ from the true time by this much together.
const CLOCK_ERROR: Duration = Duration::from_secs(4);

/// What the service does with idempotency keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Keys {
    /// For a [`DAY`].
    #[default]
    Kept,
    Forgotten,
    Ignored,
}

impl Keys {
    /// Whether it knows a key that it first saw so long ago.
    pub(super) fn are_known_after(self, age: Duration) -> bool {
        match self {
            Self::Kept => age < DAY,
            Self::Forgotten => age < KEY_LIFETIME + CLOCK_ERROR,
            Self::Ignored => false,
        }
    }
}

/// Its part of `balsa.toml`, with low limits.
pub(crate) fn target(keys: Keys) -> String {
    let keys = match keys {
        Keys::Kept => String::new(),
        Keys::Forgotten => format!("key_lifetime_ms = {}", KEY_LIFETIME.as_millis()),
        Keys::Ignored => "at_most_once = true".into(),
    };
    let (address, timeout_ms) = (kernel::address(WORLD, PORT), TIMEOUT.as_millis());
    format!(
        r#"[[target]]
name = "payments"
modules = ["shop"]
url = "http://{address}"
timeout_ms = {timeout_ms}
give_up_after_ms = 5000
max_in_flight = 6
max_waiting = 40
{keys}
"#
    )
}

pub(super) async fn serve(record: Rc<RefCell<Record>>) {
    let outage = async || {
        pause(Duration::from_secs(30)).await;
        if record.borrow().is_mended {
            std::future::pending().await
        }
    };
    loop {
        tokio::select! {
            () = listen(&record) => {}
            () = outage() => count("effects", "target down"),
        }
        pause(Duration::from_secs(4)).await;
    }
}

async fn listen(record: &Rc<RefCell<Record>>) {
    let listener = TcpListener::bind(kernel::address(WORLD, PORT)).await.expect("it is free");
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn_local(converse(BufReader::new(stream), record.clone()));
    }
}

async fn converse(mut stream: BufReader<TcpStream>, record: Rc<RefCell<Record>>) -> Option<()> {
    loop {
        let (token, key) = read(&mut stream).await?;
        record.borrow_mut().arrive(token, &key);
        let answer = |is_paid| {
            let receipt = record.borrow_mut().answer(token, is_paid);
            response(if is_paid { "200 OK" } else { "402 Payment Required" }, receipt)
        };
        let Record { is_mended, is_silent, .. } = *record.borrow();
        let is_retried = record.borrow().target_keys != Keys::Ignored;
        let bytes =
            match random_range(0..if Plan::of(token) == Plan::NeverAnswered { 5 } else { 16 }) {
                _ if is_silent => Vec::new(),
                _ if is_mended => answer(true),
                0 => return None,
                // Hangs before its response, or within it.
                1 => Vec::new(),
                2 => {
                    // Without a handler, the status is enough.
                    let whole = answer(true);
                    whole[..whole.len() - 1].into()
                }
                4 if is_retried => response("429 Too Many Requests\r\nretry-after: 1", u32::MAX),
                3 | 4 => response("503 Service Unavailable", u32::MAX),
                5 => [answer(true), answer(false)].concat(),
                6..9 => {
                    sleep(TIMEOUT.mul_f64(random_range(0.0..1.3))).await;
                    answer(true)
                }
                _ if random_bool(0.6) => answer(true),
                _ => {
                    record.borrow_mut().decline(token);
                    answer(false)
                }
            };
        stream.write_all(&bytes).await.ok()?;
    }
}

/// The token and the key of the next request.
async fn read(stream: &mut BufReader<TcpStream>) -> Option<(u32, String)> {
    let (mut lines, mut key) = (stream.lines(), String::new());
    lines.next_line().await.ok()??;
    while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
        if name == "idempotency-key" {
            key = value.into();
        }
    }
    Some((stream.read_u32_le().await.ok()?, key))
}

fn response(head: &str, receipt: u32) -> Vec<u8> {
    let head = format!("HTTP/1.1 {head}\r\ncontent-length: 4\r\n\r\n");
    [head.as_bytes(), &receipt.to_le_bytes()].concat()
}
