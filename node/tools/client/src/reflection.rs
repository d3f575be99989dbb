//! The services of a cluster, as its modules describe themselves: `grpc.reflection.v1`, read into a
//! descriptor pool.
//!
//! Some servers leave out the files that a file imports, so missing ones are requested by name.

use std::collections::BTreeMap;

use balsa_protocol::FileSet;
use prost::Message;
use prost_reflect::DescriptorPool;
use prost_types::FileDescriptorProto;
use tonic::{Code, Status};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use super::connection::Connection;
use super::{Client, Error, attempt_timeout};

impl Client {
    /// The full names of all services that a node lists, ascending.
    pub async fn services(&self) -> Result<Vec<String>, Error> {
        self.retry(None, attempt_timeout, |node, _| services(node)).await
    }

    /// The descriptor of `service` (a full name), with all that it needs. One pool cannot hold
    /// several services, because modules may have different versions of one message.
    pub async fn describe(&self, service: &str) -> Result<DescriptorPool, Error> {
        self.retry(None, attempt_timeout, |node, _| describe(node, service)).await
    }
}

async fn services(node: Connection) -> Result<Vec<String>, Status> {
    match ask(&node, MessageRequest::ListServices(String::new())).await? {
        MessageResponse::ListServicesResponse(list) => {
            let mut names: Vec<_> = list.service.into_iter().map(|service| service.name).collect();
            names.sort_unstable();
            Ok(names)
        }
        _ => Err(off_topic()),
    }
}

async fn describe(node: Connection, service: &str) -> Result<DescriptorPool, Status> {
    let damaged = |error: &dyn std::fmt::Display| {
        Status::internal(format!("the descriptors of {service} are damaged: {error}"))
    };
    let mut files = BTreeMap::new();
    let mut missing = vec![MessageRequest::FileContainingSymbol(service.into())];
    while let Some(question) = missing.pop() {
        if matches!(&question, MessageRequest::FileByFilename(name) if files.contains_key(name)) {
            continue;
        }
        let MessageResponse::FileDescriptorResponse(answer) = ask(&node, question).await? else {
            return Err(off_topic());
        };
        for bytes in answer.file_descriptor_proto {
            let file = FileDescriptorProto::decode(&*bytes).map_err(|error| damaged(&error))?;
            missing.extend(file.dependency.into_iter().map(MessageRequest::FileByFilename));
            files.insert(file.name.unwrap_or_default(), bytes);
        }
    }
    let files = FileSet { files: files.into_values().collect() }.encode_to_vec();
    DescriptorPool::decode(&*files).map_err(|error| damaged(&error))
}

/// One question, and its answer.
async fn ask(node: &Connection, question: MessageRequest) -> Result<MessageResponse, Status> {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
    let mut client = ServerReflectionClient::new(node.clone());
    let answers = client.server_reflection_info(tokio_stream::iter([request])).await;
    // The generated client says UNKNOWN where the connection broke before the call.
    let answers = answers.map_err(|status| match status.code() {
        Code::Unknown => Status::unavailable(status.message()),
        _ => status,
    })?;
    match answers.into_inner().message().await?.and_then(|answer| answer.message_response) {
        Some(MessageResponse::ErrorResponse(error)) => {
            Err(Status::new(Code::from_i32(error.error_code), error.error_message))
        }
        Some(answer) => Ok(answer),
        None => Err(Status::unavailable("the reflection stream ended early")),
    }
}

fn off_topic() -> Status {
    Status::internal("the reflection service answered another question")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::fake::FakeNode;

    #[tokio::test]
    async fn services_are_listed_and_described_with_what_they_import() {
        let node = FakeNode::start(|_| Err(Status::unimplemented("only reflection"))).await;
        let client = node.client();
        let services = client.services().await.unwrap();
        assert_eq!(services, ["grpc.health.v1.Health", "old.v1.Drafts", "test.v1.Notes"]);
        let pool = client.describe("test.v1.Notes").await.unwrap();
        let method = pool.get_service_by_name("test.v1.Notes").unwrap().methods().next().unwrap();
        assert_eq!(method.input().full_name(), "test.types.Note");
    }

    #[tokio::test]
    async fn an_unknown_service_is_an_error() {
        let node = FakeNode::start(|_| Err(Status::unimplemented("only reflection"))).await;
        // Another node may know it, so the client tries again.
        let client = node.client().until(Instant::now() + Duration::from_secs(1));
        let error = client.describe("test.v1.Absent").await.unwrap_err();
        assert!(error.to_string().contains("test.v1.Absent is not known"), "{error}");
    }
}
