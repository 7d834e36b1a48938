//! Compiles the `.proto` files with a pure-Rust compiler, so that no protoc is needed. Also gives
//! the messages of the control API their JSON form, and lists the API operations.

#[path = "generator/macros.rs"]
mod macros;
#[path = "generator/operation.rs"]
mod operation;

use std::error::Error;
use std::path::{Path, PathBuf};

use prost_build::Config;
use prost_types::FileDescriptorSet;
use prost_types::field_descriptor_proto::{Label, Type};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The package of the control API. All of its messages have a JSON form, except [`NOT_JSON`].
const JSON: &str = "tenon.control.v1";

/// The package of the Tekton Results API, whose responses also have a JSON form.
const RESULTS: &str = "tekton.results.v1alpha2";

/// Messages with binary data. They are only sent over gRPC, and have no JSON form.
const NOT_JSON: [&str; 6] = [
    "EventBatch",
    "BackupChunk",
    "ProbeRequest",
    "BackupRequest",
    "GetArtifactChunksRequest",
    "GetBackupSnapshotChunksRequest",
];

fn main() -> Result<()> {
    let mut sources = Vec::new();
    for directory in ["tenon", "tekton", "google"] {
        println!("cargo::rerun-if-changed={directory}");
        find_sources(Path::new(directory), &mut sources)?;
    }
    sources.sort();
    let mut compiler = protox::Compiler::new(["."])?;
    compiler.include_imports(true).include_source_info(true).open_files(sources)?;
    let files = compiler.file_descriptor_set();

    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors_without_comments(&files))?;
    std::fs::write(out.join("operations.rs"), macros::generate(&compiler.descriptor_pool())?)?;

    let mut config = Config::new();
    config
        .bytes([
            ".google.api",
            ".tenon.raft.v1",
            ".tenon.control.v1",
            ".tenon.agent.v1.PackedChunk",
            ".tenon.agent.v1.PackContent",
            ".tenon.agent.v1.WritePackRequest",
        ])
        .btree_map([".tenon.control.v1", ".tekton.results"]);
    json(&files, &mut config);
    results_json(&files, &mut config);
    // An agent stores these requests as JSON, so that it still knows them after a restart.
    config.message_attribute(
        ".tenon.agent.v1.ArtifactRequest",
        "#[derive(serde::Serialize, serde::Deserialize)]\n#[serde(default)]",
    );
    config.field_attribute(
        ".tenon.control.v1.ParamValue.value",
        "#[serde(deserialize_with = \"crate::json::text_or_json\")]\n\
         #[schemars(schema_with = \"crate::json::text_or_json_schema\")]",
    );
    let services = tonic_prost_build::configure()
        .codec_path("crate::codec::Codec")
        .client_mod_attribute(".", "#[cfg(feature = \"grpc\")]")
        .server_mod_attribute(".", "#[cfg(feature = \"grpc\")]");
    services.compile_fds_with_config(files, config)?;
    Ok(())
}

/// Adds the paths of all `.proto` files below a directory to `sources`.
fn find_sources(directory: &Path, sources: &mut Vec<PathBuf>) -> Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            find_sources(&path, sources)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            sources.push(path);
        }
    }
    Ok(())
}

/// Returns the encoded `.proto` files for gRPC reflection. They are smaller without comments.
fn descriptors_without_comments(files: &FileDescriptorSet) -> Vec<u8> {
    use prost::Message as _;
    let mut files = files.clone();
    for file in &mut files.file {
        file.source_code_info = None;
    }
    files.encode_to_vec()
}

/// Adds `serde` attributes for the JSON form of the control API. Keys are in camelCase. Requests
/// can omit fields, but cannot contain unknown ones. Responses omit empty fields.
fn json(files: &FileDescriptorSet, config: &mut Config) {
    for file in files.file.iter().filter(|file| file.package() == JSON) {
        for message in file.message_type.iter().filter(|it| !NOT_JSON.contains(&it.name())) {
            let path = format!(".{JSON}.{}", message.name());
            config.message_attribute(
                &path,
                "#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]\n\
                 #[serde(rename_all = \"camelCase\", default)]",
            );
            if message.name().ends_with("Request") || is_part_of_request(message.name()) {
                config.message_attribute(&path, "#[serde(deny_unknown_fields)]");
            }
            for field in &message.field {
                let single = field.label() != Label::Repeated;
                if field.proto3_optional() || single && field.r#type() == Type::Message {
                    config.field_attribute(
                        format!("{path}.{}", field.name()),
                        "#[serde(skip_serializing_if = \"Option::is_none\")]",
                    );
                }
            }
        }
    }
}

/// Adds `serde` attributes for the JSON form of the Tekton Results API. Like Tekton's gateway, it
/// keeps the names of the fields, and omits fields with default values.
fn results_json(files: &FileDescriptorSet, config: &mut Config) {
    let files = files.file.iter().filter(|file| file.package() == RESULTS);
    let messages = files.flat_map(|file| &file.message_type);
    for message in messages.filter(|it| !it.name().ends_with("Request")) {
        let path = format!(".{RESULTS}.{}", message.name());
        config.message_attribute(&path, "#[derive(serde::Serialize, schemars::JsonSchema)]");
        for field in &message.field {
            let (writes, schema) = match (field.r#type(), field.type_name()) {
                (_, ".google.protobuf.Timestamp") => ("time", "String"),
                (_, ".google.protobuf.Struct") => {
                    ("structs", "Vec<serde_json::Map<String, serde_json::Value>>")
                }
                (Type::Bytes, _) => ("bytes", "String"),
                (Type::Enum, _) => ("status", "String"),
                _ => ("", ""),
            };
            let mut attributes =
                "#[serde(skip_serializing_if = \"crate::results::is_default\")]".to_owned();
            if !writes.is_empty() {
                attributes += &format!(
                    "#[serde(serialize_with = \"crate::results::{writes}\")]#[schemars(with = \"{schema}\")]"
                );
            }
            config.field_attribute(format!("{path}.{}", field.name()), attributes);
        }
    }
}

fn is_part_of_request(name: &str) -> bool {
    [
        "ParamValue",
        "RoleGrant",
        "WorkspaceSource",
        "ManifestFile",
        "PipelineSelector",
        "SecretLimits",
    ]
    .contains(&name)
}
