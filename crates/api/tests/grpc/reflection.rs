//! Server reflection.

use prost::Message;
use prost_types::FileDescriptorProto;
use ringfort_api::METHODS;
use tonic::Code;
use tonic::codegen::tokio_stream;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

use super::client::Stub;
use crate::client::{House, run};

pub(super) fn list_services() -> ServerReflectionRequest {
    request(MessageRequest::ListServices(String::new()))
}

fn request(question: MessageRequest) -> ServerReflectionRequest {
    ServerReflectionRequest { host: String::new(), message_request: Some(question) }
}

/// Asks for symbols on one stream. Returns the file of each, and checks that its imports came with it.
async fn files_of(stub: &Stub, symbols: &[&str]) -> Vec<Option<FileDescriptorProto>> {
    let ask = |symbol: &&str| request(MessageRequest::FileContainingSymbol((*symbol).to_owned()));
    let questions = tokio_stream::iter(symbols.iter().map(ask).collect::<Vec<_>>());
    let mut client = ServerReflectionClient::new(stub.channel.clone());
    let mut answers = client.server_reflection_info(questions).await.unwrap().into_inner();
    let mut found = Vec::new();
    while let Some(answer) = answers.message().await.unwrap() {
        let encoded = match answer.message_response.unwrap() {
            MessageResponse::FileDescriptorResponse(files) => files.file_descriptor_proto,
            MessageResponse::ErrorResponse(error) if error.error_code == Code::NotFound as i32 => {
                Vec::new()
            }
            other => panic!("{other:?}"),
        };
        let files: Vec<_> =
            encoded.iter().map(|file| FileDescriptorProto::decode(&**file).unwrap()).collect();
        for import in files.iter().flat_map(|file| &file.dependency) {
            assert!(files.iter().any(|file| file.name() == import), "{import}");
        }
        found.push(files.into_iter().next());
    }
    found
}

#[test]
fn the_schemas_have_exactly_the_methods_of_the_table() {
    run(async {
        let stub = Stub::connect(&House::new()).await;
        let path = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";
        let mut answers =
            stub.stream::<ServerReflectionResponse>(path, list_services()).await.unwrap();
        let answer = answers.message().await.unwrap().unwrap().message_response;
        let Some(MessageResponse::ListServicesResponse(list)) = answer else {
            panic!("{answer:?}")
        };
        let names: Vec<_> = list.service.iter().map(|service| &*service.name).collect();
        let mut paths = Vec::new();
        for (name, file) in names.iter().zip(files_of(&stub, &names).await) {
            let methods = file.unwrap().service.remove(0).method;
            paths.extend(methods.iter().map(|method| format!("/{name}/{}", method.name())));
        }
        assert_eq!(paths, METHODS.map(|method| method.path));
    });
}

#[test]
fn symbols_are_found_by_their_full_names() {
    run(async {
        let stub = Stub::connect(&House::new()).await;
        let known = [
            "ringfort.v1.KV.Scan",
            "ringfort.v1.Operation.Put.ttl",
            "ringfort.v1.Consistency",
            "google.rpc.ErrorInfo",
        ];
        assert_eq!(files_of(&stub, &known).await.iter().flatten().count(), known.len());
        assert_eq!(files_of(&stub, &["", "KV", "ringfort.v1.KV.Other"]).await, [None, None, None]);
    });
}

#[test]
fn the_schemas_name_their_packages_for_go_and_java() {
    run(async {
        let stub = Stub::connect(&House::new()).await;
        for file in files_of(&stub, &["ringfort.v1.KV", "ringfort.v1.Cluster"]).await {
            let options = file.unwrap().options.unwrap();
            assert_eq!(options.go_package(), "ringfort/v1;ringfortv1");
            assert_eq!(options.java_package(), "ringfort.v1");
            assert!(options.java_multiple_files());
            // The names that protoc chooses without the option.
            assert!(["Kv", "ClusterOuterClass"].contains(&options.java_outer_classname()));
        }
    });
}

#[test]
fn a_silent_stream_ends_after_a_while_or_when_the_node_stops() {
    run(async {
        let mut stub = Stub::connect(&House::new()).await;
        let mut client = ServerReflectionClient::new(stub.channel.clone());
        let mut silent = client.server_reflection_info(tokio_stream::pending()).await.unwrap();
        assert_eq!(silent.get_mut().message().await.unwrap_err().code(), Code::DeadlineExceeded);
        let mut silent = client.server_reflection_info(tokio_stream::pending()).await.unwrap();
        stub.shutdown.take().unwrap().send(()).unwrap();
        assert_eq!(silent.get_mut().message().await.unwrap_err().code(), Code::Unavailable);
    });
}
