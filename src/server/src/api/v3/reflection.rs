//! Server reflection: tells clients such as grpcurl which services and messages there are. etcd has none, so it is off
//! by default. The versions `v1` and `v1alpha` of the service have the same messages.

use super::decode_streamed;
use crate::member::Member;
use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{Caller, Incoming, Method, Outgoing};
use quorate_types::proto::grpc::reflection::v1 as pb;
use quorate_types::schema::{FILES, File};
use quorate_types::{Code, Status};

use pb::server_reflection_request::MessageRequest;
use pb::server_reflection_response::MessageResponse;

pub async fn serve(
    member: &Member,
    caller: Caller<'_>,
    method: Method,
    mut incoming: Incoming,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    while let Some(message) = incoming.message().await? {
        let request: pb::ServerReflectionRequest = decode_streamed(member, caller, method, message).await?;
        outgoing.send(handle(request).encode_to_vec()).await?;
    }
    Ok(())
}

fn handle(request: pb::ServerReflectionRequest) -> pb::ServerReflectionResponse {
    let response = match &request.message_request {
        Some(MessageRequest::ListServices(_)) => Ok(services()),
        Some(MessageRequest::FileByFilename(name)) => {
            files(FILES.iter().find(|file| file.name == name)).ok_or_else(|| format!("file {name:?} not found"))
        }
        Some(MessageRequest::FileContainingSymbol(name)) => {
            let has_symbol = |file: &&File| file.symbols.contains(&&name[..]);
            files(FILES.iter().find(has_symbol)).ok_or_else(|| format!("symbol {name:?} not found"))
        }
        Some(MessageRequest::FileContainingExtension(_) | MessageRequest::AllExtensionNumbersOfType(_)) => {
            Err("this API has no extensions".to_owned())
        }
        None => Err("the request names nothing to look for".to_owned()),
    };
    let refuse = |error_message| {
        MessageResponse::ErrorResponse(pb::ErrorResponse {
            error_code: Code::NotFound as i32,
            error_message,
        })
    };
    pb::ServerReflectionResponse {
        valid_host: request.host.clone(),
        message_response: Some(response.unwrap_or_else(refuse)),
        original_request: Some(request),
    }
}

fn services() -> MessageResponse {
    let described = Method::ALL
        .iter()
        .filter(|method| method.service() != "quorate.Replication");
    let mut names: Vec<_> = described.map(|method| method.service()).collect();
    names.sort_unstable();
    names.dedup();
    let service = names
        .into_iter()
        .map(|name| pb::ServiceResponse { name: name.to_owned() });
    MessageResponse::ListServicesResponse(pb::ListServiceResponse {
        service: service.collect(),
    })
}

/// A file, and all that it imports.
fn files(file: Option<&'static File>) -> Option<MessageResponse> {
    let mut files = vec![file?];
    let mut at = 0;
    while let Some(file) = files.get(at) {
        let imported = FILES.iter().filter(|other| file.imports.contains(&other.name));
        let new: Vec<_> = imported
            .filter(|file| files.iter().all(|known| known.name != file.name))
            .collect();
        files.extend(new);
        at += 1;
    }
    let descriptors = files.into_iter().map(|file| Bytes::from_static(file.descriptor));
    Some(MessageResponse::FileDescriptorResponse(pb::FileDescriptorResponse {
        file_descriptor_proto: descriptors.collect(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(request: MessageRequest) -> MessageResponse {
        let request = pb::ServerReflectionRequest {
            host: "h".to_owned(),
            message_request: Some(request),
        };
        let response = handle(request.clone());
        assert_eq!(response.original_request, Some(request));
        response.message_response.unwrap()
    }

    #[test]
    fn files_come_with_their_imports() {
        for request in [
            MessageRequest::FileContainingSymbol("v3electionpb.Election".to_owned()),
            MessageRequest::FileByFilename("v3electionpb/v3election.proto".to_owned()),
        ] {
            let MessageResponse::FileDescriptorResponse(files) = query(request) else {
                panic!("no files")
            };
            // The election's own file, and those of etcdserverpb, mvccpb and authpb.
            assert_eq!(files.file_descriptor_proto.len(), 4);
        }
    }

    #[test]
    fn services_are_listed_and_the_unknown_is_not_found() {
        let MessageResponse::ListServicesResponse(list) = query(MessageRequest::ListServices(String::new())) else {
            panic!("no list")
        };
        let names: Vec<_> = list.service.iter().map(|service| &service.name[..]).collect();
        assert!(names.contains(&"etcdserverpb.KV") && names.contains(&"grpc.reflection.v1.ServerReflection"));
        for request in [
            MessageRequest::FileContainingSymbol("etcdserverpb.Nothing".to_owned()),
            MessageRequest::FileByFilename("quorate.proto".to_owned()),
            MessageRequest::AllExtensionNumbersOfType(String::new()),
        ] {
            let MessageResponse::ErrorResponse(error) = query(request) else {
                panic!("no error")
            };
            assert_eq!(error.error_code, 5);
        }
    }
}
