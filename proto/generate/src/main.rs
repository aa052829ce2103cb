//! Generates the Rust code for the `.proto` files in `proto/generated`, or in the folder that is
//! given as an argument:
//!
//! ```text
//! cargo run --manifest-path proto/generate/Cargo.toml
//! ```

use std::error::Error;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    let proto = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).with_file_name("");
    let out = std::env::args_os().nth(1).map_or_else(|| proto.join("generated"), PathBuf::from);
    std::fs::create_dir_all(&out)?;
    generate_own(&proto, &out)?;
    generate_v3(&proto.join("v3"), &out)
}

/// The log, the checkpoints, and the protocol between members.
fn generate_own(folder: &Path, out: &Path) -> Result<(), Box<dyn Error>> {
    tonic_prost_build::configure()
        .bytes(".")
        // `replica::state` implements `Debug` for these without their passwords.
        .skip_debug([
            ".quorate.command.User",
            ".quorate.command.MigrationSource",
            ".quorate.state.Migration",
        ])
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
