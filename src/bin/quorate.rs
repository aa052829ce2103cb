//! The server, its tools, and the programs of the edition for etcd 3.

/// mimalloc is fast if one thread allocates memory and another one frees it, as for requests and
/// log entries.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quorate::internals::tools::run(std::env::args_os().skip(1).collect())
}
