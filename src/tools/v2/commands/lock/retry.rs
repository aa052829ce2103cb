//! The connection to the cluster, and repeated attempts.

use crate::net::backoff::Backoff;
use crate::text::printable;
use crate::tools::cli::failure::{BAD_ARGS, BAD_CONNECTION, Failure, print_stderr};
use crate::tools::cli::flags::Flag;
use crate::tools::v2::command::Context;
use crate::v2_client::{Client, Error};
use std::time::Duration;

/// Default of `--ttl`, in seconds.
const TTL_SECONDS: u64 = 10;
const TTL_MIN: u64 = 3;

pub(super) const TTL: Flag = Flag::ttl("seconds until others take over if this process dies").or("10");

/// The pauses after errors.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));

/// Error codes of the keys API.
pub(super) const KEY_NOT_FOUND: u16 = 100;
pub(super) const NOT_A_DIRECTORY: u16 = 104;
/// Codes from here on are errors of the server, which may be temporary.
const SERVER_ERRORS: u16 = 300;

/// The value of `--ttl`, in seconds.
pub(super) fn ttl(context: &Context<'_>) -> Result<u64, Failure> {
    match context.command.ttl().unwrap_or(TTL_SECONDS) {
        // There would not be enough time to stop a command before the key expires.
        ..TTL_MIN => Err(Failure::error(BAD_ARGS, format_args!("--ttl must be at least {TTL_MIN}"))),
        ttl => Ok(ttl),
    }
}

/// Creates the client. Fails if no member responds, because the endpoints may be wrong.
pub(super) async fn connect(context: &Context<'_>) -> Result<Client, Failure> {
    let client = context.lasting_client().await?;
    match client.members().await {
        Err(error) if error.is_connection() => Err(Failure::client(BAD_CONNECTION, &error)),
        // etcd 0.4 does not have `/v2/members`, but serves keys.
        Ok(_) | Err(_) => Ok(client),
    }
}

/// Waits before the next attempt. Fails if the server has refused the request.
pub(super) async fn retry(key: &str, error: Error, backoff: &mut Backoff) -> Result<(), Failure> {
    if matches!(&error, Error::Api(error) if error.code < SERVER_ERRORS) {
        return Err(error.into());
    }
    report_retry(key, &error);
    tokio::time::sleep(backoff.pause()).await;
    Ok(())
}

pub(super) fn report_retry(key: &str, error: &dyn std::error::Error) {
    let error = error.to_string();
    let reason = error.lines().next().unwrap_or_default();
    print_stderr(printable(&format!("waiting for {key}, trying again: {reason}")));
}
