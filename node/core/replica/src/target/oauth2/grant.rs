//! Requests an access token with client credentials (RFC 6749, section 4.4).

use std::fmt;
use std::time::Duration;

use balsa_protocol::command as pb;
use balsa_tls::TargetTls;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::failure;
use crate::target::{Client, Failure, Sent, Url};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Of a token without `expires_in`.
const LIFETIME_DEFAULT_SECONDS: f64 = 3600.0;
const LIFETIME_MAX_SECONDS: f64 = 86_400.0;

/// How a node gets access tokens for a target.
#[derive(PartialEq)]
pub struct OAuth2 {
    /// The token endpoint.
    pub url: Url,
    /// For that URL.
    pub tls: Option<TargetTls>,
    /// The client's id.
    pub id: String,
    /// The client's secret.
    pub secret: String,
    /// Whether both go into the body, and not into `authorization`.
    pub is_in_body: bool,
    /// Further ones for the body, such as `scope`.
    pub parameters: Vec<(String, String)>,
}

impl OAuth2 {
    pub(crate) fn secrets(&self) -> impl Iterator<Item = String> {
        self.basic().into_iter().chain([self.secret.clone()])
    }

    /// Escaped as the RFC demands, and unescaped for the providers that do not follow it.
    fn basic(&self) -> [String; 2] {
        let Self { id, secret, .. } = self;
        [format!("{}:{}", escape(id), escape(secret)), format!("{id}:{secret}")]
            .map(|both| BASE64_STANDARD.encode(both))
    }

    /// Returns the value of `authorization`, and its lifetime.
    pub(super) async fn fetch(&self, client: &Client) -> Result<(HeaderValue, Duration), Failure> {
        let [escaped, plain] = self.basic();
        let mut answer = self.post(client, &escaped).await?;
        if matches!(answer.status, 400 | 401 | 403) && !self.is_in_body && escaped != plain {
            let second = self.post(client, &plain).await?;
            // Another status can tell more than 401, such as an invalid scope.
            if second.status < 300 || answer.status == 401 {
                answer = second;
            }
        }
        read(&answer).map_err(failure)
    }

    async fn post(&self, client: &Client, basic: &str) -> Result<pb::Response, Failure> {
        let header =
            |name: &str, value: &str| pb::Header { name: name.into(), value: value.into() };
        let mut headers = vec![
            header("content-type", "application/x-www-form-urlencoded"),
            header("accept", "application/json"),
        ];
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(self.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        if self.is_in_body {
            form.extend([("client_id", &*self.id), ("client_secret", &*self.secret)]);
        } else {
            headers.push(header("authorization", &format!("Basic {basic}")));
        }
        let form: Vec<_> = form.iter().map(|(name, it)| format!("{name}={}", escape(it))).collect();
        let request = pb::Effect {
            method: "POST".into(),
            headers,
            body: form.join("&").into(),
            key: uuid::Uuid::now_v7().to_string(),
            // Without one, the answer's body is skipped.
            handler: "token".into(),
            ..pb::Effect::default()
        };
        match client.exchange(&request, "", None, client.deadline()).await {
            Sent::Answered(answer, _) => Ok(answer),
            Sent::Unknown(why) => Err(failure(why)),
            Sent::Failed(it) => Err(Failure { retry_after: it.retry_after, ..failure(it.why) }),
        }
    }
}

fn escape(text: &str) -> impl fmt::Display {
    utf8_percent_encode(text, ESCAPED)
}

/// Errors quote only the fields for errors: the rest may have a token.
fn read(answer: &pb::Response) -> Result<(HeaderValue, Duration), String> {
    let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let token = json["access_token"].as_str().filter(|it| !it.is_empty() && answer.status < 300);
    let Some(token) = token else {
        let said = ["error", "error_description"].into_iter().filter_map(|it| json[it].as_str());
        let said = said.collect::<Vec<_>>().join(": ");
        let said = if said.is_empty() { "no JSON with an `access_token`" } else { &said };
        return Err(format!("HTTP status {}: {said}", answer.status));
    };
    // `token_type` is ignored, since providers have names of their own for bearer tokens.
    let header = HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| token.is_ascii());
    let mut header = header.ok_or("the token is not printable ASCII")?;
    header.set_sensitive(true);
    let seconds = &json["expires_in"];
    let seconds = seconds.as_f64().or_else(|| seconds.as_str()?.parse().ok());
    let seconds = seconds.filter(|it| *it > 0.0).unwrap_or(LIFETIME_DEFAULT_SECONDS);
    Ok((header, Duration::from_secs_f64(seconds.min(LIFETIME_MAX_SECONDS))))
}

impl fmt::Debug for OAuth2 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OAuth2").field(&self.url).finish()
    }
}
