//! The command-line client. See [`quorate::internals::tools::etcdctl`].

fn main() -> std::process::ExitCode {
    quorate::internals::tools::etcdctl::run(std::env::args_os().skip(1).collect())
}
