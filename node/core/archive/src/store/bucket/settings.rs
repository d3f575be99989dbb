//! Endpoints and credentials, from the variables that the tools of each cloud read.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureAccessKey, AzureConfigKey, AzureCredential, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{BackoffConfig, RetryConfig};
use reqwest::Url;

use super::Client;
use super::http::Http;
use super::profile;
use crate::store::place::Service;
use crate::store::{Bucket, Error, Result};

/// Enough for throttling and a broken connection. Callers deal with longer outages.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(2),
        base: 3.0,
    },
    max_retries: 6,
    retry_timeout: Duration::from_secs(15),
};
/// Shorter values would match ordinary words.
const SHORTEST_SECRET: usize = 12;

#[derive(Clone)]
pub(in crate::store) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Secrets that come from files often end in a newline, and templates leave variables empty.
    pub(in crate::store) fn new(
        all: impl IntoIterator<Item = (impl Into<String>, String)>,
    ) -> Self {
        let all = all.into_iter().map(|(name, value)| (name.into(), value.trim().to_owned()));
        Self(all.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.0.contains_key(*name))
    }

    pub(super) fn set_default(&mut self, name: &str, value: Option<impl Into<String>>) {
        if let Some(value) = value {
            self.0.entry(name.into()).or_insert_with(|| value.into());
        }
    }

    /// Whether the operator accepts a server of S3 without conditional writes.
    pub(super) fn disables_conditions(&self) -> bool {
        self.get("AWS_CONDITIONAL_PUT") == Some("disabled")
    }

    fn alias(&mut self, name: &str, other: &str) {
        self.set_default(name, self.0.get(other).cloned());
    }

    /// Those with this prefix that `object_store` knows.
    fn known<K: FromStr>(&self, prefix: &str) -> Result<Vec<(K, &str)>> {
        let mut known = Vec::new();
        for (name, value) in self.0.iter().filter(|(name, _)| name.starts_with(prefix)) {
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            let is_url = ["_ENDPOINT", "_BASE_URL"].iter().any(|part| name.contains(part));
            if is_url && !name.contains("_USE_") && !is_endpoint(value) {
                let why = format!("{name} must be https://HOST[:PORT] or http://HOST[:PORT]");
                return Err(Error::unusable(why));
            }
            if value.contains(char::is_control) && !value.starts_with('{') {
                return Err(Error::unusable(format!("{name} must be a single line of text")));
            }
            known.push((key, value.as_str()));
        }
        Ok(known)
    }

    pub(super) fn hide_secrets(&self, mut text: String) -> String {
        for (name, value) in &self.0 {
            // A key in JSON may have been set in place of its path.
            let is_secret = value.starts_with('{')
                || ["_KEY", "_TOKEN", "_SECRET"].iter().any(|end| name.ends_with(end));
            if is_secret && value.len() >= SHORTEST_SECRET {
                text = text.replace(value, &format!("${name}"));
            }
        }
        text
    }
}

fn is_endpoint(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        matches!(url.scheme(), "http" | "https") && !text.contains(['@', '?', '#', ' '])
    })
}

pub(super) fn client(bucket: &Bucket, variables: &mut Variables) -> Result<Box<dyn Client>> {
    match bucket.service {
        Service::S3 => s3(&bucket.name, variables),
        Service::Google => google(&bucket.name, variables),
        Service::Azure => azure(&bucket.name, variables),
    }
}

fn s3(bucket: &str, variables: &mut Variables) -> Result<Box<dyn Client>> {
    variables.alias("AWS_REGION", "AWS_DEFAULT_REGION");
    variables.alias("AWS_ENDPOINT_URL", "AWS_ENDPOINT");
    variables.alias("AWS_METADATA_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT");
    profile::apply(variables)?;
    check_aws_credentials(variables)?;
    if !matches!(variables.get("AWS_CONDITIONAL_PUT"), None | Some("etag" | "disabled")) {
        return Err(Error::unusable("AWS_CONDITIONAL_PUT must be `disabled`, `etag` or unset"));
    }
    let known = variables.known("AWS_")?.into_iter();
    let mut http = Http::new(Service::S3, variables.get("AWS_CA_BUNDLE"))?;
    http.joins_on_condition = !variables.disables_conditions();
    let builder = known
        .fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
        .with_http_connector(http.clone());
    let client = builder.with_bucket_name(bucket).with_retry(RETRIES).build().map_err(unusable)?;
    http.checksums.sign_with(client.credentials());
    Ok(Box::new(client))
}

/// With half of a pair, `object_store` would act as the machine instead.
fn check_aws_credentials(variables: &Variables) -> Result<()> {
    let sources: [&[&str]; 4] = [
        &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
        &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
        &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    ];
    let metadata_off = variables.get("AWS_EC2_METADATA_DISABLED");
    match sources.into_iter().find(|names| variables.has_any(names)) {
        Some(names) if names.iter().any(|name| variables.get(name).is_none()) => {
            Err(Error::unusable(format!("only one of {} is set", names.join(" and "))))
        }
        None if metadata_off.is_some_and(|it| it.eq_ignore_ascii_case("true")) => {
            Err(Error::unusable(
                "no credentials are set (AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
                 AWS_PROFILE)",
            ))
        }
        _ => Ok(()),
    }
}

fn google(bucket: &str, variables: &Variables) -> Result<Box<dyn Client>> {
    let known = variables.known("GOOGLE_")?.into_iter();
    let builder = known
        .fold(GoogleCloudStorageBuilder::new(), |it, (key, value)| it.with_config(key, value))
        .with_config(GoogleConfigKey::DisableBulkDelete, "true")
        .with_http_connector(Http::new(Service::Google, None)?);
    Ok(Box::new(builder.with_bucket_name(bucket).with_retry(RETRIES).build().map_err(unusable)?))
}

fn azure(container: &str, variables: &mut Variables) -> Result<Box<dyn Client>> {
    variables.alias("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT");
    variables.alias("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY");
    variables.alias("AZURE_IDENTITY_ENDPOINT", "IDENTITY_ENDPOINT");
    apply_connection_string(variables);
    let Some(account) = variables.get("AZURE_STORAGE_ACCOUNT_NAME") else {
        return Err(Error::unusable("AZURE_STORAGE_ACCOUNT is not set"));
    };
    let known = variables.known("AZURE_")?.into_iter();
    let builder =
        known.fold(MicrosoftAzureBuilder::new(), |it, (key, value)| it.with_config(key, value));
    let mut http = Http::new(Service::Azure, None)?;
    if let Some(key) = builder.get_config_value(&AzureConfigKey::AccessKey) {
        let key = AzureAccessKey::try_new(&key)
            .map_err(|_| Error::unusable("the key of the storage account is not in base64"))?;
        http.azure_key = Some(Arc::new((account.into(), AzureCredential::AccessKey(key))));
    }
    let builder = builder.with_http_connector(http).with_container_name(container);
    Ok(Box::new(builder.with_retry(RETRIES).build().map_err(unusable)?))
}

fn apply_connection_string(variables: &mut Variables) {
    let text = variables.get("AZURE_STORAGE_CONNECTION_STRING").unwrap_or_default().to_owned();
    let field = |name| text.split(';').find_map(|it| it.trim().strip_prefix::<&str>(name));
    let (account, endpoint) = (field("AccountName="), field("BlobEndpoint="));
    let in_host = endpoint.and_then(|url| url.strip_prefix("https://")?.split_once(".blob."));
    let usual = account.zip(field("EndpointSuffix="));
    let usual = usual.map(|(account, suffix)| format!("https://{account}.blob.{suffix}"));
    variables.set_default("AZURE_STORAGE_ACCOUNT_NAME", account.or(in_host.map(|it| it.0)));
    variables.set_default("AZURE_STORAGE_ACCOUNT_KEY", field("AccountKey="));
    variables.set_default("AZURE_STORAGE_SAS_TOKEN", field("SharedAccessSignature="));
    variables.set_default("AZURE_STORAGE_ENDPOINT", endpoint.or(usual.as_deref()));
}

fn unusable(error: object_store::Error) -> Error {
    match error {
        object_store::Error::Generic { source, .. } => Error::unusable(source.to_string()),
        other => Error::unusable(other.to_string()),
    }
}
