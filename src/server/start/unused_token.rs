//! Notices a discovery token that has had no effect, because data has priority over the settings.

use crate::frontend::advice::TOKEN_IGNORED;
use crate::member::handle::Handle;
use crate::member::ids;
use crate::server::config::Config;
use tokio::sync::watch;

/// Tells the handle if this member has a token from which it has not founded or restored its cluster. Warns if it is alone.
///
/// This waits until the member is `announced`, because it has applied its whole log only then.
pub(crate) async fn report(
    config: Config,
    uses_token: bool,
    handle: Handle,
    mut announced: watch::Receiver<bool>,
) {
    let Some(service) = config.discovery_service() else { return };
    // etcd and early releases leave no note, but the id of a founder depends on its token.
    let founder_id = ids::member_id(&config.own_peer_urls(), service.token());
    if uses_token || handle.status().id == founder_id {
        return;
    }
    if announced.wait_for(|announced| *announced).await.is_err() {
        return;
    }
    handle.set_token_unused();
    if handle.ignores_token() {
        tracing::warn!("{}. {}", TOKEN_IGNORED.meaning, TOKEN_IGNORED.remedy);
    }
}
