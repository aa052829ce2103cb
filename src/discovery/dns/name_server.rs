//! Asks one name server for the SRV records of one name.

use futures_util::future::BoxFuture;
use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ProtocolConfig, ResolveHosts, ResolverConfig,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::tcp::TcpClientStream;
use hickory_resolver::net::udp::UdpClientStream;
use hickory_resolver::net::xfer::DnsExchange;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record};
use hickory_resolver::{ConnectionProvider, PoolContext, Resolver};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

pub(super) enum Answer {
    /// Empty if the server knows that there are none.
    Records(Vec<SRV>),
    /// The answer is empty and names no zone, so another server may know more.
    Unknown,
}

#[derive(Clone)]
pub(super) struct NameServer {
    address: SocketAddr,
    runtime: TokioRuntimeProvider,
}

impl NameServer {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, runtime: TokioRuntimeProvider::default() }
    }

    pub(super) async fn ask(self, name: &Name, timeout: Duration) -> Result<Answer, NetError> {
        let config =
            ResolverConfig::from_name_servers(vec![NameServerConfig::udp_and_tcp(self.address.ip())]);
        let mut builder = Resolver::builder_with_config(config, self);
        let options = builder.options_mut();
        options.timeout = timeout;
        // The number of repetitions.
        options.attempts = 0;
        // Some servers refuse EDNS. Long answers arrive over TCP.
        options.edns0 = false;
        options.use_hosts_file = ResolveHosts::Never;
        match builder.build()?.srv_lookup(name.clone()).await {
            Ok(lookup) => Ok(Answer::Records(records_of(name, lookup.answers()))),
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) => {
                let is_final = none.response_code == ResponseCode::NXDomain || none.soa.is_some();
                Ok(if is_final { Answer::Records(Vec::new()) } else { Answer::Unknown })
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns the SRV records of a name or its alias. hickory also passes on those of other names.
fn records_of<'a>(name: &'a Name, answers: &'a [Record]) -> Vec<SRV> {
    let owner = answers.iter().fold(name, |owner, record| match &record.data {
        RData::CNAME(alias) if record.name == *owner => &alias.0,
        _ => owner,
    });
    let records = answers.iter().filter_map(|record| match &record.data {
        RData::SRV(srv) if record.name == *owner => Some(srv.clone()),
        _ => None,
    });
    records.collect()
}

/// Connects to the whole address. hickory's configuration has no place for the interface of a link-local one.
impl ConnectionProvider for NameServer {
    type Conn = DnsExchange<TokioRuntimeProvider>;
    type FutureConn = BoxFuture<'static, Result<Self::Conn, NetError>>;
    type RuntimeProvider = TokioRuntimeProvider;

    fn new_connection(
        &self,
        _: IpAddr,
        config: &ConnectionConfig,
        context: &PoolContext,
    ) -> Result<Self::FutureConn, NetError> {
        let Self { address, runtime } = self.clone();
        let (timeout, is_udp) = (context.options.timeout, matches!(config.protocol, ProtocolConfig::Udp));
        Ok(Box::pin(async move {
            if is_udp {
                Ok(UdpClientStream::builder(address, runtime).with_timeout(Some(timeout)).exchange())
            } else {
                TcpClientStream::exchange(address, None, timeout, None, runtime).await
            }
        }))
    }

    fn runtime_provider(&self) -> &TokioRuntimeProvider {
        &self.runtime
    }
}
