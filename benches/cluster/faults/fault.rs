//! The faults that can be measured.

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    /// Each fsync of the leader takes 3 s; needs strace
    StalledDisk,
    /// Each fsync of the leader takes 300 ms; needs strace
    SlowDisk,
    /// The leader gets SIGKILL
    Kill,
    /// The leader gets SIGSTOP
    Freeze,
    /// A member returns after 1 GiB of writes, while clients write 8 MiB/s
    CatchUp,
    /// A member is removed while a Go client lists it; needs etcdctl and go-client beside --etcd
    Removal,
}
