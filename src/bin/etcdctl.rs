//! The command-line client. See [`quorate::internals::tools::ctl`].

fn main() -> std::process::ExitCode {
    quorate::internals::tools::ctl::run(std::env::args_os().skip(1).collect())
}
