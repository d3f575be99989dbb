//! A headless Chromium, controlled through `chromedriver` with WebDriver: JSON over HTTP.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::harness::{free_ports, until};

/// Chromium makes no requests of its own, because there may be no network. The pipe closes when the
/// driver exits, which ends Chromium too.
const ARGUMENTS: [&str; 8] = [
    "--headless",
    "--remote-debugging-pipe",
    "--window-size=1280,900",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--disable-background-networking",
    "--disable-component-update",
];

pub(crate) struct Browser {
    _driver: Child,
    port: u16,
    session: String,
}

impl Browser {
    /// Starts a browser that keeps its files and downloads in `dir`, if one is installed.
    pub(crate) async fn start(dir: &Path) -> Option<Self> {
        if balsa_skip::lacks("chromedriver --version") {
            return None;
        }
        let port = free_ports(1);
        let mut driver = Command::new("chromedriver");
        driver.arg(format!("--port={port}")).env("TMPDIR", dir).kill_on_drop(true);
        driver.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut browser = Self { _driver: driver.spawn().unwrap(), port, session: String::new() };
        let mut arguments = ARGUMENTS.to_vec();
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox");
        }
        let downloads = json!({ "download.default_directory": dir });
        let options = json!({ "args": arguments, "prefs": downloads });
        let options = json!({ "goog:chromeOptions": options });
        let wanted = json!({ "capabilities": { "alwaysMatch": options } });
        let begun = until("the browser has started", async || {
            browser.try_ask(Method::POST, "/session", &wanted).await
        })
        .await;
        let id = begun["sessionId"].as_str().unwrap_or_else(|| panic!("{begun}"));
        browser.session = format!("/session/{id}");
        Some(browser)
    }

    pub(crate) async fn open(&self, url: &str) {
        self.ask(Method::POST, "/url", &json!({ "url": url })).await;
    }

    /// Runs the body of a function in the page.
    pub(crate) async fn run(&self, script: &str, arguments: &[&str]) -> Value {
        let body = json!({ "script": script, "args": arguments });
        self.ask(Method::POST, "/execute/sync", &body).await
    }

    /// Returns once the page has this text.
    pub(crate) async fn shows(&self, text: &str) {
        let script = "return document.body.innerText.includes(arguments[0])";
        self.waits(&format!("the page shows {text:?}"), script, &[text]).await;
    }

    /// Clicks on the button or link with this text, once there is one.
    pub(crate) async fn clicks(&self, text: &str) {
        let script = "const all = [...document.querySelectorAll('a, button')];
            const found = all.find((it) => it.textContent.trim() === arguments[0] && !it.disabled);
            found?.click();
            return Boolean(found);";
        self.waits(&format!("the page has {text:?}"), script, &[text]).await;
    }

    /// Replaces the text in an input.
    pub(crate) async fn types(&self, selector: &str, text: &str) {
        let script = "const input = document.querySelector(arguments[0]);
            if (!input) return false;
            input.value = arguments[1];
            input.dispatchEvent(new Event('input', { bubbles: true }));
            return true;";
        self.waits(&format!("the page has {selector}"), script, &[selector, text]).await;
    }

    /// Chooses a file in the page's only input for files.
    pub(crate) async fn chooses(&self, file: &Path) {
        let found = json!({ "using": "css selector", "value": "input[type=file]" });
        let found = self.ask(Method::POST, "/element", &found).await;
        let id = found.as_object().and_then(|found| found.values().next()?.as_str());
        let path = format!("/element/{}/value", id.unwrap_or_else(|| panic!("{found}")));
        self.ask(Method::POST, &path, &json!({ "text": file.display().to_string() })).await;
    }

    /// Saves a screenshot of the page in `$BALSA_SCREENSHOTS`, if that is set.
    pub(crate) async fn saves_screenshot(&self, name: &str) {
        let Some(dir) = std::env::var_os("BALSA_SCREENSHOTS") else { return };
        let picture = self.ask(Method::GET, "/screenshot", &Value::Null).await;
        let picture = STANDARD.decode(picture.as_str().unwrap()).unwrap();
        fs::create_dir_all(&dir).unwrap();
        fs::write(Path::new(&dir).join(format!("{name}.png")), picture).unwrap();
    }

    /// Repeats the body of a function in the page until it returns true.
    pub(crate) async fn waits(&self, what: &str, script: &str, arguments: &[&str]) {
        until(what, async || (self.run(script, arguments).await == true).then_some(())).await;
    }

    async fn ask(&self, method: Method, path: &str, body: &Value) -> Value {
        let path = format!("{}{path}", self.session);
        let answer = self.try_ask(method, &path, body).await.expect("the driver answers");
        assert!(answer["error"].is_null(), "{path}: {answer}");
        answer
    }

    async fn try_ask(&self, method: Method, path: &str, body: &Value) -> Option<Value> {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.ok()?;
        let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let request = Request::builder().method(method).uri(path).header("host", "localhost");
        let request = request.body(Full::new(body)).expect("paths are valid");
        let answer = requests.send_request(request).await.ok()?.into_body().collect().await.ok()?;
        Some(serde_json::from_slice::<Value>(&answer.to_bytes()).ok()?["value"].take())
    }
}
