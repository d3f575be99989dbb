//! Sends the requests of `object_store`, whose own client needs a system with CAs, has one timeout
//! for files of all sizes, and overwrites when it joins the parts of an upload.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use balsa_tls::TargetTls;
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, HeaderValue};
use reqwest::header::{AUTHORIZATION, IF_NONE_MATCH};
use reqwest::{Client, Method, redirect};

use super::checksum::Checksums;
use super::explain::root_cause;
use super::{PATIENCE, SILENCE};
use crate::store::place::Service;
use crate::store::{Error, Kind, Result};

const SLOWEST_BYTES_PER_SECOND: u64 = 64 << 10;
/// Where the machines of the three clouds get their credentials.
const METADATA_PATHS: [&str; 4] =
    ["/latest/api/token", "/latest/meta-data/", "/computeMetadata/", "/metadata/identity/"];

#[derive(Debug, Clone)]
pub(super) struct Http {
    service: Service,
    remote: Client,
    /// For metadata services, which are near and must not be asked through a proxy.
    local: Client,
    /// The account and its key. Such a signature also covers the condition.
    pub(super) azure_key: Option<Arc<(String, AzureCredential)>>,
    pub(super) checksums: Checksums,
    /// Whether the request that joins parts takes the condition that their name is free.
    pub(super) joins_on_condition: bool,
}

impl Http {
    pub(super) fn new(service: Service, ca: Option<&str>) -> Result<Self> {
        let tls = TargetTls::load(ca.map(Path::new), None)
            .map_err(|error| Error::unusable(error.to_string()))?;
        let builder = |connect_seconds| {
            Client::builder()
                .tls_backend_preconfigured(tls.for_http1())
                .http1_only()
                .redirect(redirect::Policy::none())
                .user_agent(concat!("balsa/", env!("CARGO_PKG_VERSION")))
                .connect_timeout(Duration::from_secs(connect_seconds))
        };
        let unusable = |error: reqwest::Error| Error::unusable(root_cause(&error));
        let remote = builder(10).build().map_err(unusable)?;
        let local = builder(1).no_proxy().build().map_err(unusable)?;
        let joins_on_condition = service != Service::Google;
        let checksums = Checksums::default();
        Ok(Self { service, remote, local, azure_key: None, checksums, joins_on_condition })
    }

    fn forbid_overwriting(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        request.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        let signature = request.headers().get(AUTHORIZATION);
        if signature.is_some_and(|it| it.as_bytes().starts_with(b"SharedKey"))
            && let Some((account, key)) = self.azure_key.as_deref()
        {
            request.headers_mut().remove(AUTHORIZATION);
            AzureAuthorizer::new(key, account).try_authorize(request)?;
        }
        Ok(())
    }

    fn explain(&self, error: &HttpError) -> (Kind, String) {
        let cause = root_cause(error);
        if !cause.contains("UnknownIssuer") && !cause.contains("CaUsedAsEndEntity") {
            return (Kind::Failed, cause);
        }
        let variable = if self.service == Service::S3 { "AWS_CA_BUNDLE" } else { "SSL_CERT_FILE" };
        let why = format!("no trusted CA has issued its certificate; name the CAs in {variable}");
        (Kind::Unusable, why)
    }

    fn no_credentials(&self) -> String {
        let variables = match self.service {
            Service::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
            Service::Google => "GOOGLE_APPLICATION_CREDENTIALS",
            Service::Azure => "AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN",
        };
        format!("no credentials are set ({variables}), and none come from the metadata service at ")
    }
}

fn joins_parts(request: &HttpRequest) -> bool {
    request.uri().query().unwrap_or_default().split('&').any(|pair| {
        pair == "comp=blocklist"
            || (pair.starts_with("uploadId=") && request.method() == Method::POST)
    })
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let joins = joins_parts(&request);
        if joins && self.joins_on_condition {
            self.forbid_overwriting(&mut request)
                .map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        }
        let added = self.checksums.add(&mut request).await;
        added.map_err(|error| for_object_store(Error::failed(root_cause(&*error))))?;
        let sending = request.body().content_length() as u64 / SLOWEST_BYTES_PER_SECOND;
        let patience = match joins || request.headers().contains_key("x-goog-copy-source") {
            true => PATIENCE / 2,
            false => SILENCE + Duration::from_secs(sending),
        };
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let is_metadata = !request.headers().contains_key(AUTHORIZATION)
            && METADATA_PATHS.iter().any(|path| request.uri().path().starts_with(path));
        let is_local = is_metadata || host.starts_with("169.254.");
        let client = if is_local { &self.local } else { &self.remote };

        let (kind, why) = match tokio::time::timeout(patience, client.call(request)).await {
            Ok(Ok(answer)) if is_metadata && matches!(answer.status().as_u16(), 400 | 404) => {
                (Kind::Unusable, answer.status().to_string())
            }
            Ok(Ok(answer)) => return unless_elsewhere(answer),
            Ok(Err(error)) => self.explain(&error),
            Err(_) => (Kind::Failed, Error::silent(patience).to_string()),
        };
        let context = if is_metadata { self.no_credentials() } else { String::new() };
        Err(for_object_store(Error::new(kind, format!("{context}{host}: {why}"))))
    }
}

/// Every request can safely be repeated, so all that may pass gets the kind that is retried.
fn for_object_store(error: Error) -> HttpError {
    match error.kind {
        Kind::Failed => HttpError::new(HttpErrorKind::Request, error),
        _ => HttpError::new(HttpErrorKind::InvalidRequest, error),
    }
}

fn unless_elsewhere(answer: HttpResponse) -> Result<HttpResponse, HttpError> {
    match answer.headers().get("x-amz-bucket-region").and_then(|it| it.to_str().ok()) {
        Some(region) if answer.status() == 301 => Err(for_object_store(Error::unusable(format!(
            "the bucket is in another region: set AWS_REGION={region}"
        )))),
        _ => Ok(answer),
    }
}
