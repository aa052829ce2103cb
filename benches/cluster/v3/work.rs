//! The kinds of work.

/// More clients than this share connections, as the tasks of one program do.
pub(super) const CONNECTIONS_MAX: usize = 100;

pub(super) const WATCHERS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Put,
    /// Puts a key if its revision is the known one, and otherwise reads it.
    Swap,
    /// Linearizable reads of one key.
    Range,
}

/// What the cluster has besides the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setting {
    Plain,
    /// The clients use a million keys, in a random order.
    Million,
    /// Another client watches all keys at a follower.
    Watched,
    /// Each connection of the clients also has a watch, which gets no events.
    Watching,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Work {
    Put1,
    Put64,
    Put1000,
    /// Kubernetes' compare-and-put
    Swap1,
    Swap64,
    Swap1000,
    Range1,
    Range64,
    /// With a million keys
    Put64Million,
    Range64Million,
    /// While a client watches all keys
    Put1Watched,
    Put64Watched,
    /// With an idle watch on the connection of each client
    Put1Watching,
    Put64Watching,
    Range64Watching,
    /// Many keys in pages at one revision, beside writers
    Pages,
    /// Many watchers of one prefix, which share connections
    Watchers,
    /// The same with one connection for each watcher
    WatcherConnections,
    /// Many leases that are kept alive; takes over a minute, so only in the first round
    Leases,
}

impl Work {
    /// The kind of requests and the number of clients, if this is a closed loop of requests.
    pub(super) fn requests(self) -> Option<(Kind, usize)> {
        match self {
            Self::Put1 | Self::Put1Watched | Self::Put1Watching => Some((Kind::Put, 1)),
            Self::Put64 | Self::Put64Million | Self::Put64Watched | Self::Put64Watching => {
                Some((Kind::Put, 64))
            }
            Self::Put1000 => Some((Kind::Put, 1_000)),
            Self::Swap1 => Some((Kind::Swap, 1)),
            Self::Swap64 => Some((Kind::Swap, 64)),
            Self::Swap1000 => Some((Kind::Swap, 1_000)),
            Self::Range1 => Some((Kind::Range, 1)),
            Self::Range64 | Self::Range64Million | Self::Range64Watching => Some((Kind::Range, 64)),
            Self::Pages | Self::Watchers | Self::WatcherConnections | Self::Leases => None,
        }
    }

    pub(super) fn setting(self) -> Setting {
        match self {
            Self::Put64Million | Self::Range64Million => Setting::Million,
            Self::Put1Watched | Self::Put64Watched => Setting::Watched,
            Self::Put1Watching | Self::Put64Watching | Self::Range64Watching => Setting::Watching,
            _ => Setting::Plain,
        }
    }

    /// The numbers of watchers and of their connections for each of several clusters. The sum
    /// of the connections stays the same, because the load generator may not open more files.
    pub(crate) fn watchers(self, clusters: usize) -> Option<(usize, usize)> {
        match self {
            Self::Watchers => Some((WATCHERS, CONNECTIONS_MAX)),
            Self::WatcherConnections => Some((WATCHERS / clusters, WATCHERS / clusters)),
            _ => None,
        }
    }

    /// The title of a closed loop of requests.
    pub(crate) fn title(self) -> Option<String> {
        let (kind, clients) = self.requests()?;
        let name = match kind {
            Kind::Put => "Put",
            Kind::Swap => "compare-and-put of 2 KiB",
            Kind::Range => "linearizable Range of one key",
        };
        let setting = match self.setting() {
            Setting::Plain => "",
            Setting::Million => ", a million keys",
            Setting::Watched => ", with a watch",
            Setting::Watching => ", a watch on each connection",
        };
        Some(format!("{name}, {clients} client{}{setting}", if clients == 1 { "" } else { "s" }))
    }
}
