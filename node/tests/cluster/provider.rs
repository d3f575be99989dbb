//! An identity provider on loopback: it signs tokens, and serves its keys.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use balsa_engine::clock::wall_clock_ms;
use balsa_tls::{Certificates, Identity, Mode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::harness::{Access, Ca};
use crate::volume::Volume;

pub(crate) struct Provider {
    /// The claim `iss`. It ends with a slash, like those of Auth0.
    pub(crate) url: String,
    dir: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// The numbers of its keys.
    pub(crate) keys: Vec<u8>,
    /// The token that requests need.
    pub(crate) bearer: Option<String>,
    /// The status line and headers of all answers, instead of the right ones.
    pub(crate) fault: Option<String>,
    /// Replaces entries of the document for discovery.
    pub(crate) document: Vec<(&'static str, String)>,
    /// Requests for the keys.
    pub(crate) requests: usize,
}

impl Provider {
    /// With key 1. Its tokens are files in `dir`. With a CA, it uses HTTPS.
    pub(crate) async fn start(dir: &Path, ca: Option<&Ca>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, tls) = (listener.local_addr().unwrap(), Identity::default());
        let dir = dir.join(format!("provider-{}", address.port()));
        if let Some(ca) = ca {
            ca.renew(&Volume::new(dir.clone()), &[ca]);
            tls.set(Certificates::load(&dir, "balsa").unwrap().into(), Mode::Required);
        }
        fs::create_dir_all(&dir).unwrap();
        let url = format!("http{}://{address}/", if ca.is_some() { "s" } else { "" });
        let state = Arc::new(Mutex::new(State { keys: vec![1], ..State::default() }));
        let (shared, issuer) = (Arc::clone(&state), url.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, tls.clone(), issuer.clone(), Arc::clone(&shared)));
            }
        });
        Self { url, dir, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// `[[issuer]]` with these lines, and a rule for all its users.
    pub(crate) fn for_all(&self, lines: &str) -> String {
        let url = &self.url;
        format!(
            "{}[[allow]]\nissuer = {url:?}\nsubjects = [\"*\"]\ncall = [\"*\"]\n",
            self.issuer(lines)
        )
    }

    pub(crate) fn issuer(&self, lines: &str) -> String {
        format!("[[issuer]]\nurl = {:?}\naudience = [\"other\", \"balsa\"]\n{lines}\n", self.url)
    }

    /// A client with a token of `ann` that has these further claims, and this in its header.
    pub(crate) fn sign(&self, key: u8, header: Value, claims: Value) -> Access {
        let part = |mut usual: Value, more: Value| {
            usual.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
            URL_SAFE_NO_PAD.encode(usual.to_string())
        };
        let exp = wall_clock_ms() / 1000 + 3600;
        let header = part(json!({"alg": "EdDSA", "kid": key.to_string()}), header);
        let claims =
            part(json!({"iss": self.url, "sub": "ann", "aud": "balsa", "exp": exp}), claims);
        let signed = format!("{header}.{claims}");
        let signature = URL_SAFE_NO_PAD.encode(pair(key).sign(signed.as_bytes()));
        let file = self.dir.join(format!("{:016x}.jwt", rand::random::<u64>()));
        fs::write(&file, format!("{signed}.{signature}")).unwrap();
        Access { token: Some(file), tls: None }
    }

    pub(crate) fn user(&self, key: u8) -> Access {
        self.sign(key, Value::Null, Value::Null)
    }
}

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

async fn answer(
    stream: TcpStream,
    tls: Identity,
    url: String,
    state: Arc<Mutex<State>>,
) -> Option<()> {
    let mut stream = BufReader::new(tls.accept(stream).await.ok()?.0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
    }
    let (status, body) = state.lock().unwrap().respond(&head, &url);
    let (body, end) = (body.to_string(), "connection: close\r\n\r\n");
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n{end}{body}", body.len());
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.shutdown().await.ok()
}

impl State {
    fn respond(&mut self, head: &str, url: &str) -> (String, Value) {
        let lacks = |token: &String| !head.contains(&format!("Bearer {token}\r\n"));
        let body = match (head.split(' ').nth(1), &self.fault) {
            (_, Some(fault)) => return (fault.clone(), Value::Null),
            _ if self.bearer.as_ref().is_some_and(lacks) => return ("401 No".into(), Value::Null),
            (Some("/.well-known/openid-configuration"), _) => {
                let mut document = json!({"issuer": url, "jwks_uri": format!("{url}keys")});
                self.document.iter().for_each(|(name, value)| document[name] = json!(value));
                document
            }
            (Some("/keys"), _) => {
                self.requests += 1;
                let public = |key: &u8| {
                    let x = URL_SAFE_NO_PAD.encode(pair(*key).public_key());
                    json!({"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x})
                };
                json!({"keys": self.keys.iter().map(public).collect::<Vec<_>>()})
            }
            _ => return ("404 No".into(), Value::Null),
        };
        ("200 OK".into(), body)
    }
}
