//! Adds `Content-MD5` to uploads to S3, without which a bucket with Object Lock refuses them.
//!
//! `object_store` offers only the newer `x-amz-checksum-*`, which several other stores refuse.

use std::error::Error;
use std::sync::{Arc, OnceLock, Weak};

use balsa_protocol::ids::unhex;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::CredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpRequest;
use reqwest::Method;
use reqwest::header::AUTHORIZATION;

type Provider = dyn CredentialProvider<Credential = AwsCredential>;

/// Clones share the credentials. These are held weakly, since they own an HTTP client themselves.
#[derive(Debug, Clone, Default)]
pub(super) struct Checksums(Arc<OnceLock<Weak<Provider>>>);

impl Checksums {
    pub(super) fn sign_with(&self, credentials: &AwsCredentialProvider) {
        self.0.get_or_init(|| Arc::downgrade(credentials));
    }

    /// Signs the request again, since S3 demands that the signature covers this header.
    pub(super) async fn add(
        &self,
        request: &mut HttpRequest,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let Some(credentials) = self.0.get().and_then(Weak::upgrade) else { return Ok(()) };
        let Some(region) = region_of_upload(request) else { return Ok(()) };
        let mut md5 = Md5::new();
        let mut body = request.body().clone();
        while let Some(frame) = body.frame().await {
            md5.update(frame?.into_data().unwrap_or_default());
        }
        let credential = credentials.get_credential().await?;
        let headers = request.headers_mut();
        headers.insert("content-md5", BASE64_STANDARD.encode(md5.finalize()).parse()?);
        headers.remove(AUTHORIZATION);
        let sha256 = headers.get("x-amz-content-sha256").and_then(|it| unhex(it.to_str().ok()?));
        let signer = AwsAuthorizer::new(&credential, "s3", &region);
        Ok(signer.with_sign_payload(sha256.is_some()).try_authorize(request, sha256.as_deref())?)
    }
}

/// The region that an upload is signed for. `None` for other requests, for uploads that have a
/// checksum, and for directory buckets, which take no MD5.
fn region_of_upload(request: &HttpRequest) -> Option<String> {
    let signature = request.headers().get(AUTHORIZATION)?.to_str().ok()?;
    let needs_none = ["x-amz-checksum-", "x-amz-s3session-token"].map(|it| signature.contains(it));
    if request.method() != Method::PUT || needs_none.contains(&true) {
        return None;
    }
    let (scope, _) = signature.split_once("/s3/aws4_request")?;
    Some(scope.rsplit('/').next()?.to_owned())
}
