//! Invalid requests.

use balsa_protocol::limits::REQUEST_BYTES_MAX;
use bytes::{BufMut, Bytes, BytesMut};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, TestRunner};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;

use super::fake::{Fake, GET, PUT, TEST};
use super::{Server, framed, soon};

async fn server() -> Server {
    Server::start(Fake::serving(&[&TEST])).await
}

#[tokio::test]
async fn a_request_above_the_limit_is_refused() {
    let server = server().await;
    let client = server.client().await;
    let answer = client.call(PUT, &[], &vec![7; REQUEST_BYTES_MAX + 1]).await;
    assert_eq!(answer.failure(), (Code::ResourceExhausted, "REQUEST_TOO_LARGE".into()));
    assert_eq!(client.call(PUT, &[], b"fine").await.message(), b"fine", "the connection goes on");
    assert_eq!(server.fake.commands().len(), 1);
}

#[tokio::test]
async fn a_body_must_be_one_message() {
    let server = server().await;
    let client = server.client().await;
    let twice = [framed(b"a"), framed(b"b")].concat();
    for (body, code) in [
        (&b""[..], Code::Unimplemented),
        (b"\0\0\0", Code::Internal),
        (b"\0\0\0\0\x09short", Code::Internal),
        (&twice, Code::Unimplemented),
        (b"\x01\0\0\0\x01a", Code::Unimplemented),
        (b"\x17\0\0\0\x01a", Code::Internal),
    ] {
        let answer = client.send(PUT, &[], Bytes::copy_from_slice(body)).await.unwrap();
        assert_eq!(answer.failure(), (code, String::new()), "{body:?}");
    }
    assert!(server.fake.commands().is_empty());
}

#[tokio::test]
async fn gzip_is_inflated_up_to_the_limit_and_other_encodings_are_refused() {
    let server = server().await;
    let (client, gzip) = (server.client().await, [("grpc-encoding", "gzip")]);
    assert_eq!(client.call(PUT, &gzip, b"not compressed").await.message(), b"not compressed");
    let send = async |path, encoding: &[_], message: &[u8]| {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut packed, message).unwrap();
        let body = [&[1], &framed(&packed.finish().unwrap())[1..]].concat();
        client.send(path, encoding, body.into()).await.unwrap()
    };
    let largest = vec![7; REQUEST_BYTES_MAX];
    assert_eq!(send(PUT, &gzip, &largest).await.message(), largest);
    assert_eq!(
        send(PUT, &gzip, &[&largest[..], b"7"].concat()).await.failure().1,
        "REQUEST_TOO_LARGE"
    );
    assert_eq!(send("/grpc.health.v1.Health/Check", &gzip, b"").await.message(), b"\x08\x01");
    let broken = client.send(PUT, &gzip, Bytes::from_static(b"\x01\0\0\0\x01a")).await.unwrap();
    assert_eq!(broken.failure().1, "INVALID_MESSAGE");
    let answer = send(PUT, &[("grpc-encoding", "snappy")], b"a").await;
    assert_eq!(answer.failure().0, Code::Unimplemented);
    assert_eq!(answer.header("grpc-accept-encoding"), Some("identity,gzip"));
}

#[tokio::test]
async fn malformed_metadata_is_an_error_with_its_name() {
    let server = server().await;
    let client = server.client().await;
    let long = "k".repeat(129);
    for (path, name, value, reason) in [
        (PUT, "idempotency-key", "", "KEY_INVALID"),
        (PUT, "idempotency-key", "two words", "KEY_INVALID"),
        (PUT, "idempotency-key", &long, "KEY_INVALID"),
        (PUT, "grpc-timeout", "soon", "INVALID_METADATA"),
        (GET, "balsa-min-index", "-1", "INVALID_METADATA"),
        (GET, "balsa-consistency", "eventual", "INVALID_METADATA"),
    ] {
        let answer = client.call(path, &[(name, value)], b"").await;
        assert_eq!(answer.failure(), (Code::InvalidArgument, reason.into()), "{name}: {value}");
        assert!(answer.status().message().contains(name));
    }
    assert!(server.fake.commands().is_empty() && server.fake.queries().is_empty());
}

#[tokio::test]
async fn a_request_that_is_not_a_call_is_answered_in_plain_http() {
    let server = server().await;
    let client = server.client().await;
    let at = "http://balsa/test.v1.Test/Put";
    let body = http_body_util::Full::default;
    for (request, code) in [
        (http::Request::get(at).body(body()).unwrap(), 405),
        (http::Request::post(at).body(body()).unwrap(), 415),
        (
            http::Request::post(at)
                .header("content-type", "application/grpc+json")
                .body(body())
                .unwrap(),
            415,
        ),
    ] {
        assert_eq!(client.request(request).await.unwrap().status(), code);
    }
}

#[tokio::test]
async fn random_bytes_on_a_connection_affect_no_other() {
    let server = server().await;
    let mut runner =
        TestRunner::new(Config { cases: 64, failure_persistence: None, ..Config::default() });
    for _ in 0..64 {
        let noise =
            prop::collection::vec(any::<u8>(), 0..256).new_tree(&mut runner).unwrap().current();
        let mut wire = BytesMut::new();
        if noise.len() % 2 == 0 {
            wire.put_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
        }
        wire.put_slice(&noise);
        let mut stream = TcpStream::connect(server.addr).await.unwrap();
        stream.write_all(&wire).await.unwrap();
        stream.shutdown().await.unwrap();
        // A reset is as good an answer as an end.
        let _ = soon(stream.read_to_end(&mut Vec::new())).await;
    }
    server.client().await.call(PUT, &[], b"").await.message();
}

#[tokio::test]
async fn random_bodies_are_echoed_or_refused() {
    let server = server().await;
    let client = server.client().await;
    let bodies = (prop::collection::vec(any::<u8>(), 0..48), 0u8..4);
    let mut runner = TestRunner::new(Config { failure_persistence: None, ..Config::default() });
    for _ in 0..256 {
        let (mut body, shape) = bodies.new_tree(&mut runner).unwrap().current();
        // Most random bytes have an invalid prefix, so some get a valid one.
        if shape > 0 && body.len() >= 5 {
            let length = (body.len() as u8 - 5).saturating_sub(shape - 1);
            body[..5].copy_from_slice(&[0, 0, 0, 0, length]);
        }
        let answer = soon(client.send(PUT, &[], body.clone().into())).await.unwrap();
        match answer.code() {
            Code::Ok => assert_eq!(answer.message(), &body[5..]),
            Code::Internal | Code::Unimplemented | Code::ResourceExhausted => {
                drop(answer.failure())
            }
            code => panic!("{code:?} for {body:?}"),
        }
    }
}
