//! Describes the build for `quorate version`.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    // Each run of this script compiles the library again, so nothing in `.git` may trigger it.
    println!("cargo:rerun-if-changed=proto/build.rs");
    println!("cargo:rerun-if-env-changed=QUORATE_EXACT_COMMIT");
    if let Some(commit) = env::var("QUORATE_EXACT_COMMIT").ok().or_else(first_built_commit) {
        println!("cargo:rustc-env=QUORATE_COMMIT={commit}");
    }
    if matches!(env::var("OPT_LEVEL").as_deref(), Ok("0" | "1")) {
        println!("cargo:rustc-env=QUORATE_UNOPTIMIZED=1");
    }
}

/// The present commit. It ends with `+`, because later builds of this version keep it.
fn first_built_commit() -> Option<String> {
    // Another repository may contain this directory, for example if cargo has downloaded the crate.
    if !Path::new(".git").exists() {
        return None;
    }
    let output = Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output().ok()?;
    let commit = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| format!("{}+", commit.trim()))
}
