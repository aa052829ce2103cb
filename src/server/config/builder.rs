//! Creates a [`Config`] in a program, without text to parse.

use super::{ClusterState, Config, HttpUrl, InitialMember};
use crate::member::Member;
use std::net::SocketAddr;
use std::path::PathBuf;

impl Config {
    /// The configuration of a single member that keeps its data in this directory. It listens on
    /// 127.0.0.1, for clients on port 4001 and for other members on port 7001.
    ///
    /// The name must be unique in the cluster.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self { name: name.into(), data_dir: Some(data_dir.into()), ..Self::default() }
    }

    /// Like [`new`](Self::new()), and names the member after its host, so that all replicas can have the same settings.
    pub fn for_host(data_dir: impl Into<PathBuf>) -> Self {
        Self::new(super::own_address::host_name(), data_dir)
    }

    /// Listens for clients at this URL, and announces it to them. With port 0, the system chooses a
    /// free port; see [`Server::client_urls`](crate::Server::client_urls).
    ///
    /// To announce another URL than that on which the member listens, set `listen_client_urls` and
    /// `advertise_client_urls`.
    #[must_use]
    pub fn client_url(mut self, url: impl Into<HttpUrl>) -> Self {
        let url = url.into();
        self.listen_client_urls = vec![url.clone()];
        self.advertise_client_urls = vec![url];
        self
    }

    /// Listens for other members at this URL, which they also use to reach this member. Port 0 suits a
    /// single member, and members with a [discovery token](Self::discovery()).
    ///
    /// To use another URL than that on which the member listens, set `listen_peer_urls` and
    /// `initial_advertise_peer_urls`.
    #[must_use]
    pub fn peer_url(mut self, url: impl Into<HttpUrl>) -> Self {
        let url = url.into();
        self.listen_peer_urls = vec![url.clone()];
        self.initial_advertise_peer_urls = vec![url];
        self.needs_address = false;
        self
    }

    /// Like [`peer_url`](Self::peer_url()), at this port of an address that the member finds itself, as the daemon does
    /// with `-peer-addr auto`. It needs [`Server::spawn`](crate::Server::spawn), because a new address needs a restart.
    ///
    /// The member takes the first of these:
    ///
    /// 1. The URL and the name of its entry in the [`initial_cluster`](Self::initial_cluster()). That is the one with
    ///    its name, or with an address of this machine.
    /// 2. The address with which it has last reached its cluster.
    /// 3. The address on its route to `peers`, to the initial members, or to the discovery service. The start waits
    ///    while there is no route.
    ///
    /// The member corrects the last two while it runs. Without a secret or peer certificates, it takes no public
    /// address. Behind NAT, use `peer_url`.
    ///
    /// ```
    /// # let (token, secret) = ("http://10.0.0.9:4001/token", "0123456789abcdef".repeat(2));
    /// let config = quorate::Config::for_host("/var/lib/app").auto_peer_url(7001).discovery(token).cluster_secret(secret);
    /// assert_eq!(config.validate(), Ok(()));
    /// ```
    #[must_use]
    pub fn auto_peer_url(self, port: u16) -> Self {
        Self { needs_address: true, ..self.peer_url(("127.0.0.1", port)) }
    }

    /// Creates a cluster of these members: their names and peer URLs, including those of this member.
    /// All members need the same list. A member that has data ignores it.
    ///
    /// ```
    /// use quorate::Config;
    ///
    /// let config = Config::new("n1", "/var/lib/app")
    ///     .client_url(("10.0.0.1", 4001))
    ///     .peer_url(("10.0.0.1", 7001))
    ///     .initial_cluster([
    ///         ("n1", ("10.0.0.1", 7001)),
    ///         ("n2", ("10.0.0.2", 7001)),
    ///         ("n3", ("10.0.0.3", 7001)),
    ///     ]);
    /// assert_eq!(config.validate(), Ok(()));
    /// ```
    #[must_use]
    pub fn initial_cluster(
        mut self,
        members: impl IntoIterator<Item = (impl Into<String>, impl Into<HttpUrl>)>,
    ) -> Self {
        let member = |(name, url): (_, _)| InitialMember::new(name, [url]);
        self.initial_cluster = members.into_iter().map(member).collect();
        self.initial_cluster_state = ClusterState::New;
        self
    }

    /// Joins a running cluster, after [`Client::add_member`](crate::Client::add_member) has added this
    /// member. `members` is the result of [`Client::members`](crate::Client::members).
    #[must_use]
    pub fn join(mut self, members: impl IntoIterator<Item = Member>) -> Self {
        let own = &self.initial_advertise_peer_urls;
        let member = |member: Member| {
            let urls = member.peer_urls.iter().filter_map(|url| HttpUrl::parse_peer(url).ok());
            let peer_urls: Vec<HttpUrl> = urls.collect();
            let is_own = peer_urls.iter().any(|url| own.contains(url));
            // A member that has not started has no name yet.
            let name = match member.name {
                _ if is_own => self.name.clone(),
                name if name.is_empty() => format!("{:x}", member.id),
                name => name,
            };
            InitialMember { name, peer_urls }
        };
        self.initial_cluster = members.into_iter().map(member).collect();
        self.initial_cluster_state = ClusterState::Existing;
        self
    }

    /// Finds the other members at this discovery URL, which contains a token. The first instances form the
    /// cluster, and later ones join it as standbys. They get the votes of instances that stop or die.
    #[must_use]
    pub fn discovery(mut self, url: impl Into<String>) -> Self {
        self.discovery = Some(url.into());
        self
    }

    /// Opens no port for clients, so that other programs cannot use the keys through this member.
    #[must_use]
    pub fn without_client_port(mut self) -> Self {
        self.listen_client_urls.clear();
        self.advertise_client_urls.clear();
        self.needs_client_urls = false;
        self
    }

    /// Plans with this much memory instead of that of the whole machine or container.
    ///
    /// The default limits for keys, history and clients follow from it. It must be at least 256 MiB,
    /// which allows 16 MiB of keys; 1 GiB allows 448 MiB. Use the same number for all members.
    #[must_use]
    pub fn memory_bytes(mut self, bytes: u64) -> Self {
        self.memory_bytes = Some(bytes);
        self
    }

    /// Creates a new cluster with the keys of a [backup](crate::Client::backup). A member that has
    /// data ignores this. One that finds a running cluster joins it if it has a token or a secret, and fails otherwise.
    /// So the setting can stay. But a member fails if its cluster began without a backup, and has never stored a key.
    ///
    /// Several members need the same file and the same [`initial_cluster`](Self::initial_cluster()). With a secret, each
    /// of them waits until all have started. With a new
    /// [`discovery`](Self::discovery) token, restore only one member, and start it first. The others join it.
    #[must_use]
    pub fn restore(mut self, backup: impl Into<PathBuf>) -> Self {
        self.restore = Some(backup.into());
        self
    }

    /// Replaces port 0 by the ports that the system has chosen.
    pub(in crate::server) fn set_ports(&mut self, clients: &[SocketAddr], peers: &[SocketAddr]) {
        for (listen, advertise, bound) in [
            (&mut self.listen_client_urls, &mut self.advertise_client_urls, clients),
            (&mut self.listen_peer_urls, &mut self.initial_advertise_peer_urls, peers),
        ] {
            let ports = listen.iter_mut().filter(|url| !url.is_socket());
            for (url, address) in ports.zip(bound).filter(|(url, _)| url.port() == 0) {
                let with_port = url.with_port(address.port());
                advertise
                    .iter_mut()
                    .filter(|other| *other == url)
                    .for_each(|other| *other = with_port.clone());
                *url = with_port;
            }
        }
    }
}

impl InitialMember {
    /// A member with this name and these peer URLs.
    pub fn new(name: impl Into<String>, peer_urls: impl IntoIterator<Item = impl Into<HttpUrl>>) -> Self {
        Self { name: name.into(), peer_urls: peer_urls.into_iter().map(Into::into).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::config::Bootstrap;

    fn member(id: u64, name: &str, port: u16) -> Member {
        let peer_urls = vec![format!("http://127.0.0.1:{port}")];
        Member { id, name: name.to_owned(), peer_urls, client_urls: Vec::new(), learner: false }
    }

    #[test]
    fn the_list_of_members_of_a_running_cluster_is_sufficient_to_join_it() {
        let members = [member(1, "n1", 7001), member(2, "", 7002), member(3, "", 7003)];
        let config = Config::new("n3", "data").peer_url(("127.0.0.1", 7003)).join(members);
        let Ok(Bootstrap::Static { members, state, .. }) = config.bootstrap() else { panic!("{config:?}") };
        let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
        assert_eq!((names, state), (vec!["n1", "2", "n3"], ClusterState::Existing));
    }

    #[test]
    fn a_free_port_replaces_port_0_in_the_announced_url() {
        let mut config = Config::new("n1", "data").client_url(("127.0.0.1", 0));
        assert_eq!(config.validate(), Ok(()));
        config.set_ports(&[([127, 0, 0, 1], 5000).into()], &[([127, 0, 0, 1], 7001).into()]);
        assert_eq!(config.advertise_client_urls, [HttpUrl::new("127.0.0.1", 5000)]);
        assert_eq!(config.listen_client_urls, config.advertise_client_urls);
        assert_eq!(config.initial_advertise_peer_urls, [HttpUrl::new("127.0.0.1", 7001)]);
    }

    #[test]
    fn hosts_are_checked() {
        for host in ["", "a b", "h/x", "u:p@h", "::1/"] {
            let config = Config::new("n1", "data").client_url((host, 4001));
            assert!(config.validate().is_err(), "{host:?}");
        }
        for host in ["::1", "n1.example.com", "127.0.0.1"] {
            assert_eq!(Config::new("n1", "data").client_url((host, 4001)).validate(), Ok(()), "{host:?}");
        }
    }
}
