//! Shared by the benchmarks that measure the library in their own process.

/// Ends the process if it would measure an unoptimized library.
pub(crate) fn refuse_unoptimized_build() {
    // `cargo test --benches` passes no such flag, and measures nothing.
    let measures = std::env::args().any(|argument| argument == "--bench");
    if measures && !quorate::internals::IS_OPTIMIZED {
        eprintln!("this is an unoptimized build: run cargo bench");
        std::process::exit(1);
    }
}
