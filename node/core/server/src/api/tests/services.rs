//! The services that every node has: health, reflection, administration.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_client::RawCodec;
use balsa_protocol::admin::admin_client::AdminClient;
use balsa_protocol::admin::module_push_response::Event;
use balsa_protocol::admin::operator_client::OperatorClient;
use balsa_protocol::admin::{
    AuditRequest, BackupRequest, DeepCheckRequest, ModulePushRequest, ModulePushResponse,
    StatusRequest,
};
use balsa_protocol::limits::{MODULE_BYTES_MAX, PUSHES_MAX};
use bytes::Bytes;
use prost::Message;
use prost_reflect::DescriptorPool;
use prost_types::FileDescriptorProto;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::{v1, v1alpha};

use super::fake::{Fake, LATE, PUT, TEST};
use super::{Access, AdminSocket, Server, soon};
use crate::transport::Budgets;

/// A very small module.
const TINY: &[u8] = include_bytes!("../../../../../tests/fixtures/abi-1/tiny.wasm");

async fn server() -> (Server, Channel) {
    let server = Server::start(Fake::serving(&[&LATE, &TEST])).await;
    let channel = server.channel().await;
    (server, channel)
}

/// Where operators are served.
async fn admin_socket() -> (AdminSocket, Channel) {
    let socket = AdminSocket::open(Fake::serving(&[&LATE, &TEST]), Access::default());
    let channel = socket.channel().await;
    (socket, channel)
}

fn health_of(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

#[tokio::test]
async fn health_follows_readiness() {
    let (server, channel) = server().await;
    let mut health = HealthClient::new(channel);
    for (ready, status) in [(true, ServingStatus::Serving), (false, ServingStatus::NotServing)] {
        server.fake.set_ready(ready);
        for service in
            ["", "test.v1.Test", "late.v1.Test", "balsa.admin.v1.Admin", "grpc.health.v1.Health"]
        {
            assert_eq!(
                health.check(health_of(service)).await.unwrap().into_inner().status(),
                status,
                "{service}"
            );
        }
    }
    assert_eq!(health.check(health_of("no.Such")).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn a_watched_health_is_told_when_it_changes_and_when_the_server_stops() {
    let (server, channel) = server().await;
    let mut health = HealthClient::new(channel);
    let mut watch = health.watch(health_of("test.v1.Test")).await.unwrap().into_inner();
    let mut next = async || soon(watch.message()).await.unwrap().map(|response| response.status());
    assert_eq!(next().await, Some(ServingStatus::Serving));
    server.fake.set_ready(false);
    assert_eq!(next().await, Some(ServingStatus::NotServing));
    server.fake.set_ready(true);
    assert_eq!(next().await, Some(ServingStatus::Serving));
    server.shutdown.cancel();
    assert_eq!(next().await, Some(ServingStatus::NotServing));
    assert_eq!(next().await, None);
    soon(server.task).await.unwrap();
}

#[tokio::test]
async fn an_unknown_service_can_be_watched() {
    let (_server, channel) = server().await;
    let mut watch =
        HealthClient::new(channel).watch(health_of("no.Such")).await.unwrap().into_inner();
    let first = soon(watch.message()).await.unwrap().unwrap();
    assert_eq!(first.status(), ServingStatus::ServiceUnknown);
}

#[tokio::test]
async fn operators_get_the_status_and_a_check() {
    let (_server, channel) = server().await;
    let mut admin = AdminClient::new(channel);
    let status = admin.status(StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.answered_by, "balsa-0");
    let checked =
        admin.deep_check(DeepCheckRequest { index: 9, log_ms: 0 }).await.unwrap().into_inner();
    assert_eq!(checked.index, 9);
    let error = admin.deep_check(DeepCheckRequest { index: 101, log_ms: 0 }).await.unwrap_err();
    assert_eq!(super::reason_of(&error).unwrap().0, "NOT_READY");
}

#[tokio::test]
async fn a_backup_that_the_disk_ends_ends_in_an_error() {
    let (_socket, channel) = admin_socket().await;
    let mut chunks =
        OperatorClient::new(channel).backup(BackupRequest {}).await.unwrap().into_inner();
    for expected in ["one", "two"] {
        assert_eq!(chunks.message().await.unwrap().unwrap().data, expected);
    }
    let error = chunks.message().await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::DataLoss, "the disk is gone"));
}

#[tokio::test]
async fn operators_get_an_audit_of_the_log() {
    let (_socket, channel) = admin_socket().await;
    let request = AuditRequest { from: 3, to: 9 };
    let mut entries = OperatorClient::new(channel).audit(request).await.unwrap().into_inner();
    for index in [3, 9] {
        assert_eq!(entries.message().await.unwrap().unwrap().index, index);
    }
    assert_eq!(entries.message().await.unwrap(), None);
}

fn push_of(pushed_by: &str, wasm: &[u8]) -> ModulePushRequest {
    let (pushed_by, wasm) = (pushed_by.into(), Bytes::copy_from_slice(wasm));
    ModulePushRequest { pushed_by, wasm, ..ModulePushRequest::default() }
}

/// Pushes a module, and waits for the first event.
async fn push(
    channel: &Channel,
    request: ModulePushRequest,
) -> Result<Streaming<ModulePushResponse>, Status> {
    let mut events = OperatorClient::new(channel.clone()).module_push(request).await?.into_inner();
    let first = soon(events.message()).await?.and_then(|response| response.event);
    assert_eq!(first, Some(Event::Stage("begun".into())));
    Ok(events)
}

#[tokio::test]
async fn a_module_of_the_largest_size_is_pushed_in_one_message() {
    let (socket, channel) = admin_socket().await;
    // With a custom section, it has exactly the largest size.
    let (mut large, rest) = (TINY.to_vec(), MODULE_BYTES_MAX - TINY.len() - 5);
    large.extend([0, rest as u8 | 0x80, (rest >> 7) as u8 | 0x80, (rest >> 14) as u8 | 0x80]);
    large.push((rest >> 21) as u8);
    large.extend([1, b'x']);
    large.resize(MODULE_BYTES_MAX, 7);
    push(&channel, push_of("ann", &large)).await.unwrap();
    let pushes = socket.fake.pushes();
    assert_eq!(pushes.len(), 1);
    assert!(pushes[0].pushed_by == r#"operator (says "ann")"# && pushes[0].wasm == large);
}

#[tokio::test]
async fn an_invalid_push_is_refused() {
    let (socket, channel) = admin_socket().await;
    let broken = &TINY[..TINY.len() - 1];
    for (request, why) in [
        (push_of(&"x".repeat(257), TINY), "`pushed_by` has more than 256 bytes"),
        (
            ModulePushRequest { allow: vec!["x".repeat(1024); 64], ..push_of("", TINY) },
            "`allow` and `without` have over 65536 bytes",
        ),
        (push_of("", b""), "the pushed file "),
        (push_of("", broken), "the pushed file "),
        (push_of("", &vec![0; MODULE_BYTES_MAX + 1]), "the pushed file has more than 33554432"),
    ] {
        let refused = push(&channel, request).await.unwrap_err();
        assert!(refused.message().starts_with(why), "{refused:?}");
        assert_eq!(super::reason_of(&refused).unwrap().0, "MODULE_REFUSED");
    }
    assert!(socket.fake.pushes().is_empty());
}

#[tokio::test]
async fn pushes_beyond_the_limit_fail_until_one_ends() {
    let (socket, channel) = admin_socket().await;
    let request = || push_of("", TINY);
    let mut under_way = Vec::new();
    for _ in 0..PUSHES_MAX {
        under_way.push(push(&channel, request()).await.unwrap());
    }
    let refused = push(&channel, request()).await.unwrap_err();
    assert_eq!(super::reason_of(&refused).unwrap().0, "OVERLOADED");
    // A cancelled push makes room, like one that has ended.
    drop(under_way.pop());
    let again = async {
        loop {
            match push(&channel, request()).await {
                Ok(events) => return events,
                Err(refused) => assert_eq!(refused.code(), Code::ResourceExhausted),
            }
        }
    };
    under_way.push(soon(again).await);
    socket.fake.open();
    for mut events in under_way {
        assert!(soon(events.message()).await.unwrap().is_none());
    }
}

#[tokio::test]
async fn methods_for_operators_and_peers_are_not_served_to_clients() {
    let (server, _) = server().await;
    for path in [
        "balsa.admin.v1.Operator/Backup",
        "balsa.admin.v1.Operator/ModuleDrop",
        "balsa.peer.v1.Peer/Execute",
        "balsa.peer.v1.Peer/Identify",
    ] {
        let answer = server.client().await.call(&format!("/{path}"), &[], b"").await;
        assert_eq!(answer.failure(), (Code::Unimplemented, "UNKNOWN_METHOD".into()), "{path}");
    }
    assert_eq!(server.fake.refreshes().len(), 0, "no module can bring it");
}

#[tokio::test]
async fn operators_find_what_only_reads_at_their_socket_and_no_method_of_a_module() {
    let (socket, channel) = admin_socket().await;
    let status =
        AdminClient::new(channel.clone()).status(StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.answered_by, "balsa-0");
    for path in [PUT, "/grpc.health.v1.Health/Check", "/balsa.peer.v1.Peer/Vote", "/"] {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        let path = http::uri::PathAndQuery::from_static(path);
        let refused =
            grpc.unary(tonic::Request::new(Bytes::new()), path, RawCodec).await.unwrap_err();
        assert_eq!(super::reason_of(&refused).unwrap().0, "UNKNOWN_METHOD");
        assert!(refused.message().contains("clients are served on client_addr"), "{refused:?}");
    }
    assert!(socket.fake.commands().is_empty());
}

#[tokio::test]
async fn our_own_packages_hold_nothing_else() {
    let (server, _) = server().await;
    let answer = server.client().await.call("/balsa.admin.v2.Admin/Status", &[], b"").await;
    assert_eq!(answer.failure(), (Code::Unimplemented, "UNKNOWN_METHOD".into()));
    assert_eq!(server.fake.refreshes().len(), 0, "no module can bring it");
}

use v1::server_reflection_request::MessageRequest as Question;
use v1::server_reflection_response::MessageResponse as Answer;

/// Asks one question after the other on one stream.
async fn reflect(channel: &Channel, questions: Vec<Question>) -> Vec<Answer> {
    let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel.clone());
    let requests = questions.into_iter().map(|question| v1::ServerReflectionRequest {
        host: "here".into(),
        message_request: Some(question),
    });
    let mut responses =
        client.server_reflection_info(tokio_stream::iter(requests)).await.unwrap().into_inner();
    let mut answers = Vec::new();
    while let Some(response) = soon(responses.message()).await.unwrap() {
        assert_eq!(response.valid_host, "here");
        answers.push(response.message_response.unwrap());
    }
    answers
}

async fn files_of(channel: &Channel, question: Question) -> Vec<FileDescriptorProto> {
    match reflect(channel, vec![question]).await.remove(0) {
        Answer::FileDescriptorResponse(files) => files
            .file_descriptor_proto
            .iter()
            .map(|file| FileDescriptorProto::decode(&file[..]).unwrap())
            .collect(),
        other => panic!("{other:?}"),
    }
}

const SERVICES: [&str; 7] = [
    "late.v1.Test",
    "test.v1.Test",
    "balsa.admin.v1.Admin",
    "balsa.live.v1.Live",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

#[tokio::test]
async fn reflection_lists_what_is_served() {
    let (_server, channel) = server().await;
    let answers = reflect(&channel, vec![Question::ListServices(String::new())]).await;
    let Answer::ListServicesResponse(list) = &answers[0] else { panic!("{answers:?}") };
    assert_eq!(
        list.service.iter().map(|service| service.name.as_str()).collect::<Vec<_>>(),
        SERVICES
    );
}

/// The file that defines `symbol`, after all files that it imports.
async fn described(channel: &Channel, symbol: &str) -> Vec<FileDescriptorProto> {
    let mut files = files_of(channel, Question::FileContainingSymbol(symbol.into())).await;
    let mut at = 0;
    while at < files.len() {
        for import in files[at].dependency.clone() {
            files.extend(files_of(channel, Question::FileByFilename(import)).await);
        }
        at += 1;
    }
    files.reverse();
    files
}

#[tokio::test]
async fn every_served_service_is_described_by_reflection() {
    let (_server, channel) = server().await;
    let mut pool = DescriptorPool::new();
    for service in SERVICES {
        pool.add_file_descriptor_protos(described(&channel, service).await).unwrap();
        assert!(pool.get_service_by_name(service).unwrap().methods().len() > 0);
    }
    let put = pool.get_service_by_name("late.v1.Test").unwrap().methods().next().unwrap();
    assert_eq!((put.name(), put.input().full_name()), ("Put", "other.v1.Text"));
}

#[tokio::test]
async fn files_of_one_name_and_two_contents_are_told_apart() {
    let (_server, channel) = server().await;
    for (service, own, common, package) in [
        ("late.v1.Test", "late/v1/late.proto", "common.proto", "other.v1"),
        ("test.v1.Test", "test/v1/test.proto", "test/common.proto", "shared.v1"),
    ] {
        let files = described(&channel, service).await;
        assert_eq!((files[1].name(), &files[1].dependency[..]), (own, &[common.to_owned()][..]));
        assert_eq!((files[0].name(), files[0].package()), (common, package));
    }
}

#[tokio::test]
async fn symbols_of_every_kind_are_found() {
    let (_server, channel) = server().await;
    for (symbol, file) in [
        ("test.v1.Test.Put", "test/v1/test.proto"),
        ("shared.v1.Text", "test/common.proto"),
        ("shared.v1.Text.text", "test/common.proto"),
        ("balsa.admin.v1.NodeStatus.role", "admin.proto"),
    ] {
        assert_eq!(
            files_of(&channel, Question::FileContainingSymbol(symbol.into())).await[0].name(),
            file,
            "{symbol}"
        );
    }
}

#[tokio::test]
async fn what_reflection_does_not_know_is_not_found() {
    let (_server, channel) = server().await;
    let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel);
    for question in [
        Question::FileByFilename("no.proto".into()),
        Question::FileContainingSymbol("no.Such".into()),
    ] {
        let request =
            v1::ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let requests = tokio_stream::iter([request]);
        let mut answers = client.server_reflection_info(requests).await.unwrap().into_inner();
        assert_eq!(soon(answers.message()).await.unwrap_err().code(), Code::NotFound);
    }
}

#[tokio::test]
async fn a_server_that_stops_does_not_wait_for_more_questions_of_reflection() {
    let (server, channel) = server().await;
    let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel);
    let silent = tokio_stream::pending();
    let mut answers = client.server_reflection_info(silent).await.unwrap().into_inner();
    server.shutdown.cancel();
    assert!(soon(answers.message()).await.unwrap().is_none());
    let begun = std::time::Instant::now();
    soon(server.task).await.unwrap();
    assert!(begun.elapsed() < crate::api::DRAIN_TIMEOUT / 2);
}

#[tokio::test]
async fn without_a_budget_health_is_answered_and_a_larger_reply_ends_with_a_status() {
    let server = Server::with(Fake::serving(&[&TEST]), |options| {
        options.port.budgets = Arc::new(Budgets::new(0, 10, 0, 0));
    })
    .await;
    let channel = server.channel().await;
    HealthClient::new(channel.clone()).check(health_of("test.v1.Test")).await.unwrap();
    let request = v1::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(Question::FileContainingSymbol("balsa.admin.v1.Admin".into())),
    };
    let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel);
    let answers = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
    let refused = soon(answers.into_inner().message()).await.unwrap_err();
    assert_eq!(super::reason_of(&refused).unwrap().0, "OVERLOADED");
}

#[tokio::test]
async fn the_older_reflection_answers_as_well_and_follows_the_catalog() {
    let server = Server::start(Fake::serving(&[])).await;
    let channel = server.channel().await;
    let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
    let mut list = async || {
        let question =
            v1alpha::server_reflection_request::MessageRequest::ListServices(String::new());
        let request = v1alpha::ServerReflectionRequest {
            message_request: Some(question),
            ..Default::default()
        };
        let mut stream = client
            .server_reflection_info(tokio_stream::iter([request]))
            .await
            .unwrap()
            .into_inner();
        let response = soon(stream.message()).await.unwrap().unwrap().message_response;
        let Some(v1alpha::server_reflection_response::MessageResponse::ListServicesResponse(list)) =
            response
        else {
            panic!("{response:?}")
        };
        list.service.into_iter().map(|service| service.name).collect::<BTreeSet<_>>()
    };
    assert!(!list().await.contains("test.v1.Test"));
    server.fake.refresh_brings(Ok(&[&TEST]));
    server.client().await.call(PUT, &[], b"").await.message();
    assert!(list().await.contains("test.v1.Test"));
}
