//! Kubernetes' API, from a pod and with its ServiceAccount.

mod rollout;
pub mod secret;
mod stateful_set;

pub(crate) use self::stateful_set::StatefulSet;

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use reqwest::{Client, Method};
use serde_json::{Value, json};

use crate::config::Issuer;
use crate::http_client;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ANSWER_BYTES_MAX: usize = 10 * 1024 * 1024;
/// Of the tokens with which pods call Balsa.
const AUDIENCE: &str = "balsa";
/// How long an outage of the API may last before those tokens are refused.
const KEEP_KEYS_MS: u64 = 30 * 24 * 3600 * 1000;

/// A kind of object, as in the paths of the API: its group with a version, and its name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kind(&'static str, &'static str);

impl Kind {
    pub(crate) const SECRET: Self = Self("api/v1", "secrets");
    pub(crate) const CLAIM: Self = Self("api/v1", "persistentvolumeclaims");
    const POD: Self = Self("api/v1", "pods");
    const STATEFUL_SET: Self = Self("apis/apps/v1", "statefulsets");
}

/// Why a request has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    message: String,
    /// Whether the API has answered that the pod may not ask.
    is_denied: bool,
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.message
    }
}

/// The objects in the pod's namespace.
pub(crate) struct Namespace {
    client: Client,
    timeout: Duration,
    server: String,
    name: String,
    token: String,
}

impl Namespace {
    /// The pod's namespace, with a `timeout` for each request.
    pub(crate) fn of_pod(timeout: Duration) -> Result<Self, String> {
        let variable =
            |name| env::var(name).map_err(|_| format!("this is no pod: {name} is not set"));
        let (host, port) =
            (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let server = format!("https://{host}:{port}");

        let account = Path::new(ACCOUNT);
        let read = |file| {
            let text = fs::read_to_string(account.join(file));
            text.map(|it| it.trim().to_owned()).map_err(|why| format!("{ACCOUNT}/{file}: {why}"))
        };
        let (name, token) = (read("namespace")?, read("token")?);
        let client = http_client::for_url(&server, Some(account.join("ca.crt")))?;
        let client = client.no_proxy().build().map_err(http_client::cause)?;
        Ok(Self { client, timeout, server, name, token })
    }

    /// The issuer of the tokens of all ServiceAccounts. The pod's own token names that issuer.
    pub(crate) fn issuer(&self) -> Option<Issuer> {
        let claims: Value = jsonwebtoken::dangerous::insecure_decode_claims(&self.token).ok()?;
        let account = Path::new(ACCOUNT);
        Some(Issuer {
            url: claims["iss"].as_str()?.to_owned(),
            audience: vec![AUDIENCE.into()],
            jwks_url: Some(format!("{}/openid/v1/jwks", self.server)),
            ca: Some(account.join("ca.crt")),
            bearer_file: Some(account.join("token")),
            keep_ms: Some(KEEP_KEYS_MS),
            namespace: Some(self.name.clone()),
            ..Issuer::default()
        })
    }

    /// `None` if there is no such object.
    pub(crate) fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, Failure> {
        self.send(Method::GET, &format!("{}/{name}", self.path(kind)), None)
    }

    /// Whether the namespace itself is being deleted.
    fn is_deleted(&self) -> Result<bool, Failure> {
        let object = self.send(Method::GET, &format!("api/v1/namespaces/{}", self.name), None)?;
        Ok(object.as_ref().is_none_or(is_deleted))
    }

    /// Creates an object, unless one with its name exists.
    fn create(&self, kind: Kind, object: &Value) -> Result<(), String> {
        self.send(Method::POST, &self.path(kind), Some(object))?;
        Ok(())
    }

    /// Deletes an object, unless it is gone or a newer object has its name.
    fn delete(&self, kind: Kind, name: &str, uid: &str) -> Result<(), String> {
        let options = json!({ "preconditions": { "uid": uid } });
        self.send(Method::DELETE, &format!("{}/{name}", self.path(kind)), Some(&options))?;
        Ok(())
    }

    fn path(&self, Kind(group, kind): Kind) -> String {
        format!("{group}/namespaces/{}/{kind}", self.name)
    }

    fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Failure> {
        let url = format!("{}/{path}", self.server);
        let failed =
            |why: &str, is_denied| Failure { message: format!("{method} {url}: {why}"), is_denied };
        let mut request = self.client.request(method.clone(), &url).bearer_auth(&self.token);
        if let Some(json) = body {
            request = request.header("content-type", "application/json").body(json.to_string());
        }

        let answered = http_client::run(self.timeout, async {
            let response = request.send().await.map_err(http_client::cause)?;
            let status = response.status();
            let body = http_client::body(response, ANSWER_BYTES_MAX).await;
            Ok((status, body.map_err(http_client::cause)?.ok_or("the answer is too large")?))
        });
        let (status, body) = answered.map_err(|why| failed(&why, false))?;

        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        match status {
            status if status.is_success() => Ok(Some(answer)),
            status if status == 404 && method != Method::POST => Ok(None),
            status if status == 409 && method != Method::GET => Ok(None),
            status => {
                let why = answer["message"].as_str().unwrap_or(status.as_str());
                Err(failed(why, status == 401 || status == 403))
            }
        }
    }
}

/// Whether Kubernetes has begun to delete `object`.
fn is_deleted(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}
