//! Finds the reasons that announcers have written.
//!
//! A range of the prefix lacks them, because v2 hides `_down`. So each directory needs a read of its own.
//! Only v2 lists a directory whose instances are all down. Without v2, reasons are outside the prefix.

use crate::embed;
use crate::embed::v3::{self, KeyValue, Keys};
use crate::store::ErrorCode;
use crate::tools::lookup::{DOWN, Prefix};
use crate::tools::tool::Failure;
use crate::v2_client::{self, Error, GetOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// How many reads run at the same time.
pub(super) const PARALLEL_READS: usize = 16;

pub(super) async fn hidden_reasons(
    v2: &v2_client::Client,
    v3: &v3::Client,
    prefix: &Prefix,
) -> Result<Vec<KeyValue>, Failure> {
    // The member has just served the keys, and a quorum may be missing.
    let read = async |start: String| v3.range(Keys::prefix(start)).allow_stale().await.map(|range| range.kvs);
    let starts = directories(v2, prefix).await?.into_iter().map(|directory| format!("{directory}/{DOWN}/"));
    let mut reasons: Vec<KeyValue> =
        stream::iter(starts).map(read).buffer_unordered(PARALLEL_READS).try_concat().await?;
    if let Some(outside) = prefix.outside_reasons() {
        match read(outside).await {
            // The permission for the prefix is enough for this command.
            Err(embed::Error::PermissionDenied(_)) => {}
            found => reasons.extend(found?),
        }
    }
    Ok(reasons)
}

/// The prefix and the directories below it, without a slash at the end.
async fn directories(v2: &v2_client::Client, prefix: &Prefix) -> Result<Vec<String>, Error> {
    if !prefix.as_str().starts_with('/') {
        return Ok(Vec::new());
    }
    let options = GetOptions { recursive: true, sorted: false, quorum: Some(false) };
    let absent = [ErrorCode::KeyNotFound.number(), ErrorCode::NotDir.number()];
    let mut nodes = match v2.list(prefix.as_str(), &options, false).await {
        Ok(response) => vec![response.node],
        Err(Error::Api(error)) if absent.contains(&error.code) => Vec::new(),
        // The cluster does not serve the v2 API.
        Err(Error::InvalidResponse { .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    let mut found = Vec::new();
    while let Some(node) = nodes.pop() {
        if node.dir {
            found.push(node.key.trim_end_matches('/').to_owned());
            nodes.extend(node.nodes);
        }
    }
    Ok(found)
}
