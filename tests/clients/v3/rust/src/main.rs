//! The crate `etcd-client`. See ../../README.md.

use std::env;
use std::time::Duration;

use etcd_client::{
    Certificate, Client, Compare, CompareOp, ConnectOptions, Identity, PutOptions, TlsOptions, Txn, TxnOp,
    WatchOptions,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const COUNTER: &str = "/app/counter";
const PAUSE: Duration = Duration::from_millis(100);

async fn connect() -> Result<Client> {
    let file = |variable| -> Result<Vec<u8>> { Ok(std::fs::read(env::var(variable)?)?) };
    let mut options = ConnectOptions::new();
    if let Ok(authority) = file("ETCDCTL_CA_FILE") {
        let identity = Identity::from_pem(file("ETCDCTL_CERT_FILE")?, file("ETCDCTL_KEY_FILE")?);
        let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(authority));
        options = options.with_tls(tls.identity(identity));
    }
    if let Some((name, password)) = env::var("ETCDCTL_USERNAME").unwrap_or_default().split_once(':') {
        options = options.with_user(name, password);
    }
    Ok(Client::connect(env::args().skip(1).collect::<Vec<_>>(), Some(options)).await?)
}

async fn write(mut client: Client, lease: i64) -> Result<()> {
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await?;
    loop {
        keeper.keep_alive().await?;
        renewals.message().await?;
        let response = client.get(COUNTER, None).await?;
        let read = &response.kvs()[0];
        let next = read.value_str()?.parse::<u64>()? + 1;
        let unchanged = Compare::mod_revision(COUNTER, CompareOp::Equal, read.mod_revision());
        let swap = Txn::new().when([unchanged]).and_then([TxnOp::put(COUNTER, next.to_string(), None)]);
        if client.txn(swap).await?.succeeded() {
            println!("swapped {next}");
            if next % 100 >= 80 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn watch(mut client: Client, revision: &mut i64) -> Result<()> {
    let mut stream = client.watch(COUNTER, Some(WatchOptions::new().with_start_revision(*revision))).await?;
    while let Some(response) = stream.message().await? {
        for kv in response.events().iter().filter_map(|event| event.kv()) {
            println!("event {}", kv.value_str()?);
            *revision = kv.mod_revision() + 1;
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut client = connect().await?;
    let lease = client.lease_grant(15, None).await?.id();
    client.put("/app/alive/rust", "1", Some(PutOptions::new().with_lease(lease))).await?;
    let mut revision = 1;
    // The library does not resume streams.
    loop {
        let ended = tokio::try_join!(write(client.clone(), lease), watch(client.clone(), &mut revision));
        eprintln!("{ended:?}");
        tokio::time::sleep(PAUSE).await;
    }
}
