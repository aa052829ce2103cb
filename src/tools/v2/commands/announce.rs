//! `announce`: keeps a service registered while it runs, as a key with a TTL.
//!
//! The key gets a new time to live after a third of the old one. Watchers do not see these refreshes.
//! When this command is stopped, it deletes the key, unless somebody else has written it since. So a
//! new instance of the service can start before the old one has ended.

use crate::store::Key;
use crate::tools::cli::announcer::{self, HiddenReason, Settings, V2Keys};
use crate::tools::cli::failure::{BAD_ARGS, Failure, SERVER_ERROR, print_stderr};
use crate::tools::cli::log::queue_stderr;
use crate::tools::cli::signals::stop_signal;
use crate::tools::connection::{LOCAL_ENDPOINTS, local_endpoint};
use crate::tools::v2::command::{Command, Context};
use crate::tools::v2::connect;
use std::time::Duration;

/// Time between two looks for the member of this machine.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) const COMMAND: Command = Command::new(
    "announce",
    "keep a service registered until this command is stopped",
    "<key> <value>",
    |context| Box::pin(run(context)),
)
.description(
    "Refreshes the key after a third of its time to live, and deletes it on\n   \
     SIGTERM or CTRL+C. While the check of the key DIR/NAME fails, the hidden key\n   \
     DIR/_down/NAME says since when, and has the last line of the check's output.\n   \
     Needs Quorate or etcd 2.3 and later.",
)
.flags(announcer::FLAGS)
.uses_args(2);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let [key, value] = context.command.args.as_slice() else {
        return Err(Failure::error(BAD_ARGS, "key and value required"));
    };
    if value.is_empty() {
        return Err(Failure::error(BAD_ARGS, "the value must not be empty"));
    }
    announcer::refuse_comments(key, value).map_err(|error| Failure::error(BAD_ARGS, error))?;
    let settings = Settings::new(&context.command).map_err(|error| Failure::error(BAD_ARGS, error))?;
    queue_stderr()?;
    let mut stopped = Box::pin(stop_signal()?);
    if !connect::has_endpoints(context.globals, context.env) {
        tokio::select! {
            () = &mut stopped => return Ok(()),
            () = Box::pin(await_local_member()) => {}
        }
    }
    let keys = V2Keys::new(context.lasting_client().await?, settings.ttl);

    // The messages name the key as the cluster stores it.
    let key = Key::parse(key.as_bytes());
    let key = String::from_utf8_lossy(key.as_bytes());
    let ended = announcer::run(&keys, HiddenReason::new(&keys, &key), &key, value, &settings, stopped).await;
    ended.map_err(|error| Failure::error(SERVER_ERROR, error))
}

/// The command may start before the member, and must then use the port at which the member appears.
async fn await_local_member() {
    let mut has_reported = false;
    while local_endpoint().await.is_none() {
        if !std::mem::replace(&mut has_reported, true) {
            print_stderr(format_args!(
                "waiting for a member at one of {LOCAL_ENDPOINTS}; an etcd needs --endpoints"
            ));
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
