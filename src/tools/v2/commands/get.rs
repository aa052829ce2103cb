//! `get`: prints the value of a key.

use crate::tools::cli::failure::{BAD_ARGS, Failure, print_stderr};
use crate::tools::cli::flags::Flag;
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context, QUORUM};
use crate::v2_client::{Client, Error, GetOptions, Node, Response};

pub(super) const COMMAND: Command =
    Command::new("get", "retrieve the value of a key", "<key>", |context| Box::pin(run(context)))
        .uses_args(1)
        .flags(&[Flag::bool(&["sort"], "returns result in sorted order"), QUORUM]);

async fn run(context: &Context<'_>) -> Result<(), Failure> {
    let key = context.key()?;
    let options = GetOptions {
        recursive: false,
        sorted: context.command.bool("sort"),
        quorum: context.command.optional_bool("quorum"),
    };
    let client = context.client().await?;
    let response = client.get(key, &options).await;
    #[cfg(feature = "v3")]
    let response = if crate::store::Key::parse(key.as_bytes()).as_bytes() == key.as_bytes() {
        response
    } else {
        with_v3_key(client, key, response).await
    };
    let response = response.map_err(|error| Failure::of_read(&error))?;
    if response.node.dir {
        return Err(Failure::plain(
            BAD_ARGS,
            format_args!("{}: is a directory", terminal::message_line(&response.node.key)),
        ));
    }
    context.print(&response)
}

/// `put NAME` writes the key `NAME`, but `set NAME` writes `/NAME`, with single slashes. This tool has both commands.
#[cfg(feature = "v3")]
async fn with_v3_key(client: Client, key: &str, of_v2: Result<Response, Error>) -> Result<Response, Error> {
    /// A v2 key was found. The warning is not worth a long wait for a server without v3.
    const PATIENCE: std::time::Duration = std::time::Duration::from_secs(1);
    let (v3, shown) = (crate::Client::over_http(client).v3(), terminal::message_line(key));
    let path = String::from_utf8_lossy(crate::store::Key::parse(key.as_bytes()).as_bytes()).into_owned();
    let path = terminal::message_line(&path);
    match &of_v2 {
        Ok(_) => {
            if let Ok(Ok(Some(_))) = tokio::time::timeout(PATIENCE, v3.get(key)).await {
                print_stderr(format_args!(
                    "Warning: this is {path}. The v3 key {shown} exists too; see 'quorate ctl get'"
                ));
            }
        }
        Err(Error::Api(error)) if error.code == crate::store::ErrorCode::KeyNotFound.number() => {
            if let Ok(Some(found)) = v3.get(key).await {
                print_stderr(format_args!("Note: {path} does not exist. This is the v3 key {shown}"));
                let value = Some(String::from_utf8_lossy(&found.value).into_owned());
                let node = Node { key: key.to_owned(), value, ..Node::default() };
                return Ok(Response { action: "get".to_owned(), node, ..Response::default() });
            }
        }
        Err(_) => {}
    }
    of_v2
}
