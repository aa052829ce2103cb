//! Uses what 0.7.0 has added to the API, and has the example of a recovery from the guide.

use quorate::{Config, Error, RecoverError, RecoveryPlan, Server, StartError, StopCause};

async fn recover(server: &mut Server, confirm: impl Fn(&str) -> bool) -> Result<(), RecoverError> {
    let plan = server.plan_recovery().await?;
    if confirm(&plan.to_string()) {
        server.recover(&plan).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_member_with_a_leader_refuses_a_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("n1", dir.path()).peer_url(("127.0.0.1", 0)).without_client_port();
    let mut server = Server::start(config).await.unwrap();
    server.ready().await.unwrap();
    let ended = recover(&mut server, |_| true).await;
    assert!(matches!(ended, Err(RecoverError::Refused(_))), "{ended:?}");
    server.shutdown().await.unwrap();
}

#[test]
fn transient_errors() {
    assert!(Error::NoQuorum(String::new()).is_transient());
    assert!(!Error::Invalid(String::new()).is_transient());
}

/// Only compiled.
const _: fn(&RecoveryPlan) -> &[String] = RecoveryPlan::missing;
const _: fn(StartError) -> RecoverError = RecoverError::Start;
const _: StopCause = StopCause::Superseded;

/// Programs use the guards inside `catch_unwind`.
const _: fn() = || {
    fn survives_panics<T: Send + Sync + Unpin + std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    survives_panics::<(quorate::KeepAlive, quorate::Leadership, quorate::v3::Lock)>();
};
