// Rustdoc has no other pages of the manual. Of two definitions of a link, the first one counts.
//! How to build, deploy and test a service with a member inside.
//!
//! [backup]: #other-pages
//! [discovery]: #other-pages
//! [example]: #a-complete-service
//! [healing]: #other-pages
//! [manifest]: #its-manifest
//! [repair]: #other-pages
//! [secret]: #other-pages
//! [sizing]: #other-pages
//! [tls]: #other-pages
//! [upgrade]: #other-pages
//!
#![doc = include_str!("../deploy/embed.md")]
//!
//! ## Other pages
//!
//! This guide is a page of the manual in the directory `deploy` of the repository. Its links lead to
//! `backup.md`, `discovery.md`, `healing.md`, `repair.md`, `sizing.md`, `tls.md` and
//! `upgrade.md` there.
//!
//! # Inside your program
//!
//! - **Threads.** A member starts about nine. Its client port, registrations, locks and views are
//!   tasks on your runtime, and end with it.
//! - **Ports.** Clients may take all but 1,024 file descriptors. See [`Config::without_client_port`](crate::Config::without_client_port).
//! - **Failures.** A failed disk or a panic stops the member, and not your program, unless that has
//!   `panic = "abort"`. [`ServerHandle::ended`](crate::ServerHandle::ended) tells you. No other setting of your profile matters for safety.
//! - **Logs** are events of `tracing`, inside a span `member` with the name. Where one names a flag, such
//!   as `-force-new-cluster`, use the field of [`Config`](crate::Config) with that name.
//! - **Systems.** Linux on x86-64 and aarch64. macOS is only for development: the Rust code passes
//!   `cargo check` for it, but has never run there. On Apple silicon, the crate `raft` needs a
//!   `protoc` 3.x in `PROTOC`.
//!
//! The dependencies can affect your build:
//!
//! | you have | effect | remedy |
//! | --- | --- | --- |
//! | `log` with a feature such as `release_max_level_info` | A compile error, because `raft-engine` sets `max_level_trace` and `release_max_level_debug`. | Drop your feature, and call `log::set_max_level`. |
//! | `rustls` with its default provider | Quorate adds `ring`. With two providers, your `ClientConfig::builder()` panics. | Call `install_default()` of your provider first. Quorate installs none. |
//! | `reqwest` 0.13 without a TLS feature | Quorate turns on `rustls-no-provider`, so your `reqwest::Client::new()` panics. | Turn on its feature `rustls`, or first call `install_default()` of a provider of `rustls`. |
//! | `openssl` | With the feature `certificates`, it is compiled and linked statically, and may not find the system's CA certificates. | Build with `OPENSSL_NO_VENDOR=1`, which is also faster, or set `SSL_CERT_FILE`. |
//! | `cargo audit` | It fails for RUSTSEC-2024-0437 (recursion in `protobuf` 2), and warns that `fxhash` and `instant` are unmaintained. | Pass `--ignore RUSTSEC-2024-0437`. That crate decodes only Raft's messages, from members. |
//! | `prometheus` 0.13 | Its default registry gets the metrics `raft_engine_*`. | Use a registry of your own. |
//!
//! # A complete service
//!
//! It also needs the crates `axum` and `tracing-subscriber`.
//!
//! ```no_run
#![doc = include_str!("embed/examples/service.rs")]
//! ```
//!
//! ## Its manifest
//!
//! ```yaml
#![doc = include_str!("embed/examples/service.yaml")]
//! ```
