//! The schemas of all services and of the details of errors, for reflection.

use std::sync::LazyLock;

use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

use super::generated;

static FILES: LazyLock<Vec<FileDescriptorProto>> = LazyLock::new(|| {
    let decode = |set| FileDescriptorSet::decode(set).expect("built-in descriptors are valid").file;
    let mut files = decode(generated::DESCRIPTORS);
    // The tonic crates leave out the directories. A client that knows these files by their usual names would see each symbol twice.
    for (set, short, usual) in [
        (
            tonic_types::pb::FILE_DESCRIPTOR_SET,
            "error_details.proto",
            "google/rpc/error_details.proto",
        ),
        (tonic_health::pb::FILE_DESCRIPTOR_SET, "health.proto", "grpc/health/v1/health.proto"),
        (
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            "reflection_v1.proto",
            "grpc/reflection/v1/reflection.proto",
        ),
        (
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
            "reflection_v1alpha.proto",
            "grpc/reflection/v1alpha/reflection.proto",
        ),
    ] {
        let file = decode(set).into_iter().find(|file| file.name() == short);
        files.extend(file.map(|file| FileDescriptorProto { name: Some(usual.to_owned()), ..file }));
    }
    files
});

/// The file with this name.
pub(super) fn named(name: &str) -> Option<&'static FileDescriptorProto> {
    FILES.iter().find(|file| file.name() == name)
}

/// The file that defines a service, method, message, field or enum with this full name.
pub(super) fn defining(symbol: &str) -> Option<&'static FileDescriptorProto> {
    FILES
        .iter()
        .find(|file| within(file.package(), symbol).is_some_and(|name| file_defines(file, name)))
}

/// Encodes a file, and then everything that it imports, directly or not.
pub(super) fn encode_with_imports(file: &FileDescriptorProto) -> Vec<Vec<u8>> {
    let (mut files, mut encoded) = (vec![file], Vec::new());
    while let Some(&next) = files.get(encoded.len()) {
        encoded.push(next.encode_to_vec());
        for import in next.dependency.iter().filter_map(|name| named(name)) {
            if files.iter().all(|known| known.name != import.name) {
                files.push(import);
            }
        }
    }
    encoded
}

fn file_defines(file: &FileDescriptorProto, name: &str) -> bool {
    types_define(&file.message_type, &file.enum_type, name)
        || file.service.iter().any(|service| {
            let has_method = |name| service.method.iter().any(|method| method.name() == name);
            service.name() == name || within(service.name(), name).is_some_and(has_method)
        })
}

fn types_define(messages: &[DescriptorProto], enums: &[EnumDescriptorProto], name: &str) -> bool {
    enums.iter().any(|one| one.name() == name)
        || messages.iter().any(|message| {
            let has_member = |name| {
                message.field.iter().any(|field| field.name() == name)
                    || types_define(&message.nested_type, &message.enum_type, name)
            };
            message.name() == name || within(message.name(), name).is_some_and(has_member)
        })
}

/// The rest of a name after `scope.`.
fn within<'a>(scope: &str, name: &'a str) -> Option<&'a str> {
    name.strip_prefix(scope)?.strip_prefix('.')
}
