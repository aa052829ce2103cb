//! `announce`: keeps a service registered while it runs, as a key with a TTL.
//!
//! The key gets a new time to live after a third of the old one. Watchers do not see these refreshes.
//! When this command is stopped, it deletes the key, unless somebody else has written it since. So a
//! new instance of the service can start before the old one has ended.

use crate::store::Key;
use crate::tools::cli::announcer::{self, HiddenReason, Settings, V2Keys};
use crate::tools::cli::failure::{BAD_ARGS, Failure, SERVER_ERROR};
use crate::tools::cli::signals::stop_signal;
use crate::tools::v2::command::{Command, Context};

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
.flags(announcer::FLAGS);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let [key, value] = context.command.args.as_slice() else {
        return Err(Failure::error(BAD_ARGS, "key and value required"));
    };
    if value.is_empty() {
        return Err(Failure::error(BAD_ARGS, "the value must not be empty"));
    }
    let settings = Settings::new(&context.command).map_err(|error| Failure::error(BAD_ARGS, error))?;
    let stopped = stop_signal()?;
    let keys = V2Keys::new(context.lasting_client().await?, settings.ttl);

    // The messages name the key as the cluster stores it.
    let key = Key::parse(key.as_bytes());
    let key = String::from_utf8_lossy(key.as_bytes());
    let ended = announcer::run(&keys, HiddenReason::new(&keys, &key), &key, value, &settings, stopped).await;
    ended.map_err(|error| Failure::error(SERVER_ERROR, error))
}
