//! Kubernetes' API, from a pod and with its ServiceAccount.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use reqwest::{Client, Method};
use serde_json::Value;

use crate::http_client;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 10 * 1024 * 1024;

/// A kind of object, with the path of its API.
#[derive(Debug, Clone, Copy)]
pub struct Kind(&'static str, &'static str);

impl Kind {
    pub const SECRET: Self = Self("api/v1", "secrets");
    pub const CLAIM: Self = Self("api/v1", "persistentvolumeclaims");
    pub const STATEFUL_SET: Self = Self("apis/apps/v1", "statefulsets");
}

/// The objects in the pod's namespace.
pub struct Namespace {
    client: Client,
    timeout: Duration,
    server: String,
    name: String,
    token: String,
}

impl std::fmt::Debug for Namespace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

impl Namespace {
    pub fn of_pod() -> Result<Self, String> {
        Self::of_pod_with_timeout(TIMEOUT)
    }

    /// The pod's namespace, with a `timeout` for each request.
    pub(crate) fn of_pod_with_timeout(timeout: Duration) -> Result<Self, String> {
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

    /// `None` if there is no such object.
    pub fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>, String> {
        self.send(Method::GET, kind, &format!("/{name}"), None)
    }

    pub fn create(&self, kind: Kind, object: &Value) -> Result<(), String> {
        self.send(Method::POST, kind, "", Some(("application/json", object))).map(drop)
    }

    pub fn merge(&self, kind: Kind, name: &str, patch: &Value) -> Result<(), String> {
        let body = Some(("application/merge-patch+json", patch));
        self.send(Method::PATCH, kind, &format!("/{name}"), body).map(drop)
    }

    fn send(
        &self,
        method: Method,
        Kind(api, kind): Kind,
        rest: &str,
        body: Option<(&str, &Value)>,
    ) -> Result<Option<Value>, String> {
        let url = format!("{}/{api}/namespaces/{}/{kind}{rest}", self.server, self.name);
        let failed = |why: &str| format!("{method} {url}: {why}");
        let mut request = self.client.request(method.clone(), &url).bearer_auth(&self.token);
        if let Some((form, json)) = body {
            request = request.header("content-type", form).body(json.to_string());
        }

        let answered = http_client::run(self.timeout, async {
            let response = request.send().await.map_err(http_client::cause)?;
            let status = response.status();
            let body = http_client::body(response, ANSWER_BYTES_MAX).await;
            Ok((status, body.map_err(http_client::cause)?.ok_or("the answer is too large")?))
        });
        let (status, body) = answered.map_err(|why| failed(&why))?;

        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        match status {
            status if status.is_success() => Ok(Some(answer)),
            status if status == 404 && method == Method::GET => Ok(None),
            status => Err(failed(answer["message"].as_str().unwrap_or(status.as_str()))),
        }
    }
}
