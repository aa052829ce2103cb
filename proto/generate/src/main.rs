//! Generates the Rust code for the `.proto` files, in `proto/generated` and `src/core/proto`:
//!
//! ```text
//! cargo run --manifest-path proto/generate/Cargo.toml
//! ```
//!
//! With a folder as the argument, it writes to the same paths below that folder.

use std::error::Error;
use std::path::{Path, PathBuf};

/// The files with the messages of the crate `quorate-core`.
const CORE_FILES: [&str; 3] = ["command.proto", "peer.proto", "state.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    let proto = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).with_file_name("");
    let root = std::env::args_os().nth(1).map_or_else(|| proto.join(".."), PathBuf::from);
    let (core_out, out) = (root.join("src/core/proto"), root.join("proto/generated"));
    std::fs::create_dir_all(&core_out)?;
    std::fs::create_dir_all(&out)?;
    generate_core(&proto, &core_out)?;
    generate_own(&proto, &out)?;
    generate_v3(&proto.join("v3"), &out)
}

/// The log, the checkpoints, and the messages between members.
fn generate_core(folder: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    tonic_prost_build::configure()
        .bytes(".")
        .build_client(false)
        .build_server(false)
        .type_attribute(".quorate.peer.Safety", "#[derive(serde::Serialize, serde::Deserialize)]")
        .field_attribute(".quorate.peer.Safety.term", "#[serde(default)]")
        .type_attribute(".quorate.state.Founding", "#[derive(serde::Serialize, serde::Deserialize)]")
        // `replica::state` implements `Debug` for these without their passwords.
        .skip_debug([
            ".quorate.command.User",
            ".quorate.command.MigrationSource",
            ".quorate.state.Migration",
        ])
        .out_dir(out)
        .compile_fds(protox::compile(CORE_FILES, [folder])?)?;
    Ok(())
}

/// The service between members, and the files of the tools.
fn generate_own(folder: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    tonic_prost_build::configure()
        .bytes(".")
        .extern_path(".quorate.command", "crate::proto::command")
        .extern_path(".quorate.peer", "crate::proto::peer")
        .extern_path(".quorate.state", "crate::proto::state")
        .out_dir(out)
        .compile_fds(protox::compile(files_in(folder)?, [folder])?)?;
    Ok(())
}

/// The messages of the v3 API, and their descriptors for the JSON gateway and for reflection.
/// The front end has a table of methods instead of generated servers.
fn generate_v3(folder: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    let mut compiler = protox::Compiler::new([folder])?;
    compiler.include_imports(true).open_files(files_in(folder)?)?;
    std::fs::write(out.join("v3.binpb"), compiler.encode_file_descriptor_set())?;
    tonic_prost_build::configure()
        .bytes(".")
        .build_client(false)
        .build_server(false)
        // Without `Debug`, their secrets cannot reach a log.
        .skip_debug([
            ".etcdserverpb.AuthenticateRequest",
            ".etcdserverpb.AuthenticateResponse",
            ".etcdserverpb.AuthUserAddRequest",
            ".etcdserverpb.AuthUserChangePasswordRequest",
        ])
        .out_dir(out)
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}

fn files_in(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in folder.read_dir()? {
        files.push(entry?.path());
    }
    files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    Ok(files)
}
