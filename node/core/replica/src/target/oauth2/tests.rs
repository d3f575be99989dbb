//! A provider on loopback, which serves tokens at `/token`.

use balsa_engine::testing::courier;
use balsa_tls::Identity;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures::future::join_all;
use http::{Request, Response};
use tonic::body::Body;

use super::*;
use crate::target::tests::serve;

const SECRET: &str = "s3cr+t/value=";
const ESCAPED: &str = "s3cr%2Bt%2Fvalue%3D";

#[derive(Default)]
struct Provider {
    /// The decoded `authorization` and the body of each request for a token.
    asked: Vec<(String, String)>,
    /// The `authorization` of each effect.
    used: Vec<String>,
    /// Replaces the answer with a token.
    error: Option<(u16, String)>,
    wants_unescaped: bool,
    revoked: &'static str,
}

impl Provider {
    fn answer(&mut self, request: &Request<Bytes>) -> Response<Body> {
        let header = request.headers().get("authorization").map_or("", |it| it.to_str().unwrap());
        let (status, body) = if request.uri().path() == "/token" {
            let basic = BASE64_STANDARD.decode(header.trim_start_matches("Basic ")).unwrap();
            let [basic, form] =
                [basic, request.body().to_vec()].map(|it| String::from_utf8(it).unwrap());
            let is_refused = self.wants_unescaped && !basic.ends_with(SECRET);
            self.asked.push((basic, form));
            let number = self.asked.len();
            let token = format!(r#"{{"access_token":"access-{number}","expires_in":"600"}}"#);
            self.error.clone().unwrap_or((if is_refused { 401 } else { 200 }, token))
        } else {
            self.used.push(header.into());
            (if header == self.revoked { 401 } else { 200 }, self.used[0].clone())
        };
        let mut response = Response::builder().status(status);
        if status == 429 {
            response = response.header("retry-after", "200");
        } else if request.headers().contains_key("grpc-timeout") {
            response = response.status(200).header("grpc-status", "16");
        }
        response.body(Body::new(body)).unwrap()
    }
}

async fn start(provider: Provider, is_in_body: bool) -> (Client, Arc<Mutex<Provider>>) {
    let provider = Arc::new(Mutex::new(provider));
    let served = provider.clone();
    let answer = move |request| std::future::ready(served.lock().answer(&request));
    let (url, _) = serve(Identity::default(), answer).await;
    let grant = OAuth2 {
        url: format!("{url}/token").parse().unwrap(),
        tls: None,
        id: "shop".into(),
        secret: SECRET.into(),
        is_in_body,
        parameters: vec![("scope".into(), "a b".into())],
    };
    let endpoint = Endpoint::new(url.parse().unwrap(), false, <_>::default(), None);
    let target = pb::Target { timeout_ms: 60_000, retry_on: vec![16, 401], ..courier::target("t") };
    (Client::new(target, endpoint.with_oauth2(Some(grant)).into()), provider)
}

async fn send(client: &Client, method: &str) -> Result<Bytes, Failure> {
    let (method, path, handler) = (method.into(), "/a".into(), "h".into());
    match client.send(&pb::Effect { method, path, handler, ..<_>::default() }, "").await {
        Sent::Answered(answer, _) => Ok(answer.body),
        Sent::Failed(failure) => Err(failure),
        other => panic!("{other:?}"),
    }
}

/// Waits for a renewal that is under way, and then makes the last one older.
async fn pass(client: &Client, seconds: u64) {
    let (tokens, time) = (client.tokens.as_ref().unwrap(), Duration::from_secs(seconds));
    let _turn = tokens.turn.lock().await;
    let mut state = tokens.state.lock();
    state.fetched = state.fetched.map(|at| at - time);
    state.token.iter_mut().for_each(|token| Arc::get_mut(token).unwrap().requested -= time);
}

#[tokio::test]
async fn effects_share_one_token_however_the_provider_takes_credentials() {
    let form = "grant_type=client_credentials&scope=a%20b";
    let basic = |secret| (format!("shop:{secret}"), form.to_owned());
    let body = (String::new(), format!("{form}&client_id=shop&client_secret={ESCAPED}"));
    for (is_in_body, wants_unescaped, expected) in [
        (false, false, vec![basic(ESCAPED)]),
        (false, true, vec![basic(ESCAPED), basic(SECRET)]),
        (true, false, vec![body]),
    ] {
        let (client, provider) =
            start(Provider { wants_unescaped, ..<_>::default() }, is_in_body).await;
        for echo in join_all((0..4).map(|_| send(&client, "POST"))).await {
            assert_eq!(echo.unwrap(), "Bearer ********");
        }
        assert_eq!(provider.lock().asked, expected);
    }
}

#[tokio::test]
async fn a_token_is_renewed_early_and_serves_until_it_expires() {
    let (client, provider) = start(Provider::default(), true).await;
    for (seconds, is_down, token) in
        [(0, false, 1), (460, false, 1), (0, false, 2), (460, true, 2), (20, true, 2)]
    {
        pass(&client, seconds).await;
        provider.lock().error = is_down.then(|| (503, String::new()));
        assert_eq!(send(&client, "POST").await.unwrap(), "Bearer ********");
        assert_eq!(provider.lock().used.last(), Some(&format!("Bearer access-{token}")));
    }
    pass(&client, 100).await;
    assert_eq!(send(&client, "POST").await.unwrap_err().why, "no OAuth2 token: HTTP status 503");
}

#[tokio::test]
async fn a_refused_token_is_replaced_for_the_next_attempt() {
    for (method, is_retried) in [("POST", true), ("GRPC", true), ("POST", false)] {
        let revoked = "Bearer access-1";
        let (mut client, provider) = start(Provider { revoked, ..<_>::default() }, true).await;
        client.target.retry_on.retain(|_| is_retried);
        assert_eq!(send(&client, method).await.is_err_and(|it| !it.is_unreachable), is_retried);
        pass(&client, 1).await;
        send(&client, "POST").await.unwrap();
        assert_eq!(provider.lock().used, [revoked, "Bearer access-2"]);
    }
}

#[tokio::test]
async fn without_a_token_nothing_is_sent_and_the_reason_has_no_secret() {
    let echo = format!(r#"{{"error":"invalid_client","error_description":"not {ESCAPED}"}}"#);
    for (status, body, expected) in [
        (401, &*echo, "401: invalid_client: not *******************"),
        (200, "access_token=access-1", "200: no JSON with an `access_token`"),
        (200, r#"{"access_token":"a\r\nb: c"}"#, "not printable ASCII"),
        (200, r#"{"access_token":"a","expires_in":1e-9}"#, "expired at once"),
        (200, &" ".repeat(300_000), "larger than 256 KiB"),
        (429, "", "HTTP status 429"),
    ] {
        let error = Some((status, body.into()));
        let (client, provider) = start(Provider { error, ..<_>::default() }, true).await;
        let failure = send(&client, "POST").await.unwrap_err();
        assert!(failure.is_unreachable && failure.why.ends_with(expected), "{failure:?}");
        assert!(provider.lock().used.is_empty());
        provider.lock().error = None;
        pass(&client, 20).await;
        assert_eq!(send(&client, "POST").await.is_err(), status == 429, "Retry-After holds");
    }
}

#[tokio::test]
async fn with_a_rate_only_one_attempt_waits_for_a_token() {
    let (mut client, _provider) = start(Provider::default(), true).await;
    client.in_flight_max = 8;
    assert_eq!(client.in_flight_allowed(), 8);
    let url = client.tokens.as_ref().unwrap().grant.url.clone();
    let mut limited = Endpoint::new(url, false, <_>::default(), None);
    limited.options.max_per_minute = Some(60);
    client.endpoint = limited.into();
    assert_eq!(client.in_flight_allowed(), 1);
    assert!(client.tokens.as_ref().unwrap().get().await.is_ok());
    assert_eq!(client.in_flight_allowed(), 8);
}
