//! `cargo xtask proto`: generates the Rust code of the protobuf schemas in `crates/proto/proto` (between nodes) and `proto` (gRPC, gateways).
//!
//! The generated code is committed, so that builds need no schema compiler. A test checks that it matches the schemas.

use std::path::Path;

use anyhow::{Context, ensure};
use prost_build::{Config, Module};
use protox::prost_reflect::prost::Message;
use protox::prost_reflect::prost_types::FileDescriptorProto;

const PEER_SCHEMAS: &str = "crates/proto/proto";
const PEER_GENERATED: &str = "crates/proto/src/generated";
const PUBLIC_SCHEMAS: &str = "proto";
const PUBLIC_GENERATED: &str = "crates/api/src/grpc/generated";
const CLIENT_GENERATED: &str = "crates/client/src/generated";
const HEADER: &str = "// Written by `cargo xtask proto`: change the schema, not this file.\n\n";

/// The content of files, by their path in the workspace.
type Files = Vec<(String, Vec<u8>)>;

/// Writes the generated code. With `--check`, only compares it with the existing files.
pub(crate) fn run(root: &Path, check: bool) -> anyhow::Result<()> {
    let mut same = true;
    for (name, code) in generate(root)? {
        let path = root.join(&name);
        if !check {
            std::fs::write(&path, code).with_context(|| format!("cannot write {name}"))?;
        } else if std::fs::read(&path).unwrap_or_default() != code {
            eprintln!("{name} does not match its schema: run `cargo xtask proto`");
            same = false;
        }
    }
    ensure!(same, "the generated code is outdated");
    Ok(())
}

fn generate(root: &Path) -> anyhow::Result<Files> {
    let all = [generate_peer, generate_public, generate_gateway, generate_pipe];
    Ok(all.iter().map(|generate| generate(root)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn generate_peer(root: &Path) -> anyhow::Result<Files> {
    let schemas = root.join(PEER_SCHEMAS);
    let compiled = protox::compile(["cluster.proto", "peer.proto"], [&schemas])?;
    let mut config = Config::new();
    for large_and_rare in [
        ".ringfort.peer.v1.Consensus.body.snapshot",
        ".ringfort.peer.v1.Request.what.list",
        ".ringfort.peer.v1.Response.what.refusal",
        ".ringfort.peer.v1.BatchResult.result.refusal",
        ".ringfort.peer.v1.Request.what.txn",
        ".ringfort.peer.v1.Check.condition",
        ".ringfort.peer.v1.StreamOpen.list",
        ".ringfort.peer.v1.Put.condition",
        ".ringfort.peer.v1.Delete.condition",
        ".ringfort.peer.v1.Increment.condition",
        ".ringfort.peer.v1.Expire.condition",
    ] {
        // Boxed, so that the other variants are not as large.
        config.boxed(large_and_rare);
    }
    code_of(config, compiled.file, PEER_GENERATED)
}

/// The messages of the gRPC services, and their descriptors for reflection.
fn generate_public(root: &Path) -> anyhow::Result<Files> {
    let schemas =
        ["ringfort/v1/kv.proto", "ringfort/v1/cluster.proto", "ringfort/v1/streams.proto"];
    let mut compiled = protox::compile(schemas, [root.join(PUBLIC_SCHEMAS)])?;
    let mut config = Config::new();
    config.extern_path(".google.rpc", "::tonic_types::pb");
    let mut files = code_of(config, compiled.file.clone(), PUBLIC_GENERATED)?;
    // Tools show the comments of our own schemas. Those of the imports only take space.
    for import in compiled.file.iter_mut().filter(|file| !schemas.contains(&file.name())) {
        import.source_code_info = None;
    }
    files.push((format!("{PUBLIC_GENERATED}/descriptors.binpb"), compiled.encode_to_vec()));
    Ok(files)
}

/// The messages between gateways and nodes. Each side gets a copy, so that the client library depends on no crate of the server.
fn generate_gateway(root: &Path) -> anyhow::Result<Files> {
    let schemas =
        protox::compile(["ringfort/gateway/v1/gateway.proto"], [root.join(PUBLIC_SCHEMAS)])?.file;
    let of_node = code_of(Config::new(), schemas.clone(), PUBLIC_GENERATED)?;
    Ok([of_node, code_of(Config::new(), schemas, CLIENT_GENERATED)?].concat())
}

/// The client library's copy of the messages that a pipe carries.
fn generate_pipe(root: &Path) -> anyhow::Result<Files> {
    const CARRIED: [&str; 11] = [
        "PipeRequest",
        "PipeResponse",
        "PipeResponses",
        "Status",
        "Operation",
        "OperationResult",
        "GetResponse",
        "PutResponse",
        "DeleteResponse",
        "IncrementResponse",
        "AppendResponse",
    ];
    let mut schemas = protox::compile(["ringfort/v1/kv.proto"], [root.join(PUBLIC_SCHEMAS)])?.file;
    for file in schemas.iter_mut().filter(|file| file.package() != "google.protobuf") {
        file.message_type.retain(|it| CARRIED.contains(&it.name()));
        // Comments are found by the position of their message.
        file.source_code_info = None;
    }
    code_of(Config::new(), schemas, CLIENT_GENERATED)
}

/// One Rust file in `directory` for each package.
fn code_of(
    mut config: Config,
    schemas: Vec<FileDescriptorProto>,
    directory: &str,
) -> anyhow::Result<Files> {
    config.bytes(["."]);
    let requests = schemas.into_iter().map(|file| {
        let module = Module::from_protobuf_package_name(file.package());
        (module, file)
    });
    let modules = config.generate(requests.collect())?;
    let mut files: Vec<_> = modules
        .into_iter()
        .map(|(module, code)| {
            let name = module.to_file_name_or("none");
            (format!("{directory}/{name}"), format!("{HEADER}{code}").into_bytes())
        })
        .collect();
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_code_is_what_the_schemas_give() {
        let root = xtask::workspace::root();
        let files = generate(&root).unwrap();
        let names: Vec<&str> =
            files.iter().filter_map(|(path, _)| path.rsplit('/').next()).collect();
        assert_eq!(
            names,
            [
                "ringfort.cluster.v1.rs",
                "ringfort.peer.v1.rs",
                "ringfort.v1.rs",
                "descriptors.binpb",
                "ringfort.gateway.v1.rs",
                "ringfort.gateway.v1.rs",
                "google.rpc.rs",
                "ringfort.v1.rs"
            ]
        );
        for (name, code) in &files {
            let committed = std::fs::read(root.join(name)).unwrap();
            assert!(committed == *code, "{name}: run `cargo xtask proto`");
        }
    }
}
