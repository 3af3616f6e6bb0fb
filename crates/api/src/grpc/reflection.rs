//! Server reflection. The messages of `v1` and `v1alpha` are the same on the wire, so one handler serves both.

use prost_types::FileDescriptorProto;
use ringfort_request::{Code, Refusal};
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse,
    ServerReflectionRequest, ServerReflectionResponse, ServiceResponse,
};

use super::call::Call;
use super::fields::invalid;
use super::inbox::decode;
use super::{descriptors, method};
use crate::Serving;
use crate::http::connection::link::closing;
use crate::rules::deadline::TIMEOUT_MAX;

/// Answers questions one by one, until the client ends its stream.
pub(super) async fn serve<B: Serving>(call: &mut Call<'_, B>) -> Result<(), Refusal> {
    // Some clients wait for the headers before they ask.
    call.outbox.open();
    loop {
        let message = tokio::select! {
            biased;
            () = call.link.until_closing() => return Err(closing()),
            message = call.inbox.next() => message?,
            () = tokio::time::sleep(TIMEOUT_MAX) => return Err(idle()),
        };
        let Some(message) = message else { return Ok(()) };
        call.begin_step();
        call.hand_over().await?;
        let request: ServerReflectionRequest = decode(message)?;
        let question = request
            .message_request
            .as_ref()
            .ok_or_else(|| invalid("message_request is not set"))?;
        let response = ServerReflectionResponse {
            valid_host: request.host.clone(),
            message_response: Some(answer(question).unwrap_or_else(not_found)),
            original_request: Some(request),
        };
        call.send(response).await?;
    }
}

fn answer(question: &MessageRequest) -> Option<MessageResponse> {
    match question {
        MessageRequest::ListServices(_) => {
            let service = method::services()
                .into_iter()
                .map(|name| ServiceResponse { name: name.to_owned() })
                .collect();
            Some(MessageResponse::ListServicesResponse(ListServiceResponse { service }))
        }
        MessageRequest::FileByFilename(name) => descriptors::named(name).map(files),
        MessageRequest::FileContainingSymbol(symbol) => descriptors::defining(symbol).map(files),
        // The schemas have no extensions.
        MessageRequest::FileContainingExtension(_) => None,
        MessageRequest::AllExtensionNumbersOfType(name) => descriptors::defining(name).map(|_| {
            let none = ExtensionNumberResponse {
                base_type_name: name.clone(),
                extension_number: Vec::new(),
            };
            MessageResponse::AllExtensionNumbersResponse(none)
        }),
    }
}

fn files(file: &FileDescriptorProto) -> MessageResponse {
    let file_descriptor_proto = descriptors::encode_with_imports(file);
    MessageResponse::FileDescriptorResponse(FileDescriptorResponse { file_descriptor_proto })
}

fn not_found() -> MessageResponse {
    MessageResponse::ErrorResponse(ErrorResponse {
        error_code: tonic::Code::NotFound.into(),
        error_message: "this server has no such file, symbol or extension".to_owned(),
    })
}

fn idle() -> Refusal {
    let seconds = TIMEOUT_MAX.as_secs();
    Refusal::new(Code::Timeout, format!("no request arrived for {seconds} s: open a new stream"))
}
