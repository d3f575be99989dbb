use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::{fs, thread};

use super::s3::{Fault, Proxy};
use crate::store::{Kind, Result, Store};

const KEYS: &str = "AWS_ACCESS_KEY_ID=VARIABLE\n AWS_SECRET_ACCESS_KEY=hunter2";

/// The bucket and the metadata service are both at `server`.
fn open(url: &str, server: &Proxy, variables: &str) -> Result<Store> {
    let endpoints = "AWS_ENDPOINT_URL AWS_EC2_METADATA_SERVICE_ENDPOINT AZURE_STORAGE_ENDPOINT \
                     IDENTITY_ENDPOINT";
    let endpoints = endpoints.split(' ').map(|name| (name, server.endpoint()));
    let others = variables.split(' ').filter_map(|it| it.split_once('='));
    let others = others.map(|(name, value)| (name, value.to_owned()));
    Store::open_with(&url.parse()?, endpoints.chain(others))
}

#[test]
fn credentials_come_from_variables_then_profiles_then_the_machine() {
    let home = tempfile::tempdir().unwrap();
    let aws = home.path().join(".aws");
    fs::create_dir(&aws).unwrap();
    let config = "[profile far]\nregion = eu-west-3 # Paris\n[profile sso]\nsso_session = work\n";
    fs::write(aws.join("config"), config).unwrap();
    let credentials = "\u{feff}[default]\r\naws_access_key_id=USUAL\r\naws_secret_access_key=a\r\n\
                       [far]\r\n  AWS_ACCESS_KEY_ID = FAR\r\n  aws_secret_access_key = b\r\n";
    fs::write(aws.join("credentials"), credentials).unwrap();
    let server = Proxy::start(None);
    let role = r#"{"AccessKeyId":"MACHINE","SecretAccessKey":"c","Token":"d",
                   "Expiration":"2999-01-01T00:00:00Z"}"#;
    server.inject(move |request| {
        let answer = if request.ends_with("/role") { role } else { "role" };
        request.contains(" /latest/").then_some(Fault::Answer(200, answer))
    });
    let open = |more| open("s3://b", &server, &format!("HOME={} {more}", home.path().display()));
    for (variables, key, region) in [
        (KEYS, "=VARIABLE/", "/us-east-1/"),
        ("AWS_ACCESS_KEY_ID=", "=USUAL/", "/us-east-1/"),
        ("AWS_PROFILE=far", "=FAR/", "/eu-west-3/"),
        ("AWS_PROFILE=far AWS_DEFAULT_REGION=auto", "=FAR/", "/auto/"),
        ("HOME=/nonexistent", "=MACHINE/", "/us-east-1/"),
    ] {
        assert_eq!(open(variables).unwrap().blocking().get("a").unwrap_err().kind, Kind::Missing);
        let request = server.requests().pop().unwrap();
        assert!(request.contains(key) && request.contains(region), "{variables}: {request}");
    }
    assert!(open("AWS_PROFILE=sso").unwrap_err().to_string().contains("export-credentials"));
}

#[test]
fn renewed_keys_are_used_at_once_and_a_half_written_file_is_not() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let keys = |id| format!("[default]\naws_access_key_id={id}\naws_secret_access_key=a\n");
    fs::write(&file, keys("OLD")).unwrap();
    let server = Proxy::start(None);
    let variable = format!("AWS_SHARED_CREDENTIALS_FILE={}", file.path().display());
    let store = open("s3://b", &server, &variable).unwrap().blocking();
    let new = keys("RENEWED");
    for (text, used) in [("", "=OLD/"), (&new[..32], "=OLD/"), (&new, "=RENEWED/")] {
        fs::write(&file, text).unwrap();
        assert_eq!(store.get("a").unwrap_err().kind, Kind::Missing);
        assert!(server.requests().pop().unwrap().contains(used), "{text}");
    }
}

#[tokio::test]
async fn a_retained_file_is_told_from_a_lack_of_rights() {
    let server = Proxy::start(None);
    let store = open("s3://b", &server, KEYS).unwrap();
    for (status, body, kind) in [
        (403, "<Code>RetentionPolicyNotMet</Code>", Kind::Retained),
        (409, "<Code>BlobImmutableDueToPolicy</Code>", Kind::Retained),
        (403, "<Code>AccessDenied</Code>", Kind::Denied),
    ] {
        server.inject(move |_| Some(Fault::Answer(status, body)));
        assert_eq!(store.delete("a").await.unwrap_err().kind, kind);
    }
}

#[test]
fn wrong_settings_are_named_without_their_secrets() {
    let server = Proxy::start(None);
    for (url, variables, cause) in [
        ("s3://b", "AWS_PROFILE=typo", "\"typo\" of AWS_PROFILE"),
        ("s3://b", "AWS_SECRET_ACCESS_KEY=hunter2", "only one of AWS_ACCESS_KEY_ID"),
        ("s3://b", "AWS_EC2_METADATA_DISABLED=true", "no credentials"),
        ("s3://b", "AWS_ENDPOINT_URL=localhost:9000", "AWS_ENDPOINT_URL must be"),
        ("s3://b", "AWS_ENDPOINT_URL=http://me:hunter2@localhost", "AWS_ENDPOINT_URL must be"),
        ("s3://b", "AWS_SESSION_TOKEN=hunter2\nhunter2", "single line"),
        ("s3://b", "AWS_CONDITIONAL_PUT=false", "must be `disabled`"),
        ("s3://b", "AWS_CA_BUNDLE=/nonexistent", "/nonexistent"),
        ("gs://b", r#"GOOGLE_APPLICATION_CREDENTIALS={"key":"hunter2"}"#, "$GOOGLE_APPLICATION"),
        ("az://b", "", "AZURE_STORAGE_ACCOUNT"),
        ("az://b", "AZURE_STORAGE_ACCOUNT=a AZURE_STORAGE_KEY=hunter2!", "base64"),
    ] {
        let error = open(url, &server, variables).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{variables}: {error}");
    }
    let error = open("s3://b", &server, "").unwrap().blocking().get("a").unwrap_err();
    assert!(error.to_string().contains("no credentials are set"), "{error}");
    assert_eq!(server.requests().len(), 1, "it is not retried");
}

#[test]
fn tokens_in_urls_and_answers_stay_out_of_errors() {
    let server = Proxy::start(None);
    let body = "<Error><Code>Bad</Code><Message>No.\nId</Message><Signed>hunter2</Signed></Error>";
    server.inject(move |_| Some(Fault::Answer(400, body)));
    let sas = "AZURE_STORAGE_CONNECTION_STRING=AccountName=a;SharedAccessSignature=sig=hunter2";
    let error = open("az://b", &server, sas).unwrap().blocking().get("a").unwrap_err().to_string();
    assert_eq!(error, "cannot read az://b/a: the server answers 400 Bad Request: Bad: No");
    assert!(server.requests()[0].contains("sig=hunter2"));
}

#[test]
fn https_needs_a_trusted_certificate() {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    fs::write(&ca, own.cert.pem()).unwrap();
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let config = rustls::ServerConfig::builder_with_provider(balsa_tls::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![own.cert.der().clone()], key).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let variables = format!("{KEYS} AWS_ENDPOINT_URL=https://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut tls = rustls::StreamOwned::new(tls, client);
            if BufReader::new(&mut tls).lines().map_while(Result::ok).any(|it| it.is_empty()) {
                tls.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ntext").unwrap();
            }
        }
    });
    let get = |variables: &str| open("s3://b", &Proxy::start(None), variables)?.blocking().get("a");
    let error = get(&variables).unwrap_err();
    assert!(error.to_string().contains("name the CAs in AWS_CA_BUNDLE"), "{error}");
    assert_eq!(get(&format!("{variables} AWS_CA_BUNDLE={}", ca.path().display())).unwrap(), "text");
}
