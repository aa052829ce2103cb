//! The socket between the tool and the supervisor.
//!
//! The socket is the supervisor's stdin, so the tool first passes the job's stdin through it. Then it
//! sends orders as lines of JSON. The supervisor sends one byte if it stops the job at a deadline.
//! Each side sees the end of the stream when the other one exits.

use super::leftovers::Daemons;
use crate::system::boot_time::BootTime;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdStream;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::net::UnixStream;

/// When the job gets SIGTERM and SIGKILL, unless the lock is renewed.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deadlines {
    pub(super) terminate: BootTime,
    pub(super) kill: BootTime,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// The first order.
    Start {
        deadlines: Deadlines,
        wait_background: Option<Duration>,
        daemons: Daemons,
    },
    Reschedule(Deadlines),
    /// The tool has received a signal, alone or with its whole process group.
    Signal {
        number: i32,
        reached_group: bool,
    },
}

pub(super) struct ToSupervisor(UnixStream);

impl ToSupervisor {
    /// Passes the job's `stdin`. Also returns the supervisor's stdin.
    pub(super) fn open(stdin: impl AsFd) -> io::Result<(Self, OwnedFd)> {
        let (near, far) = StdStream::pair()?;
        let passed = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&passed));
        sendmsg(&near, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        near.set_nonblocking(true)?;
        Ok((Self(UnixStream::from_std(near)?), far.into()))
    }

    /// Never blocks. A supervisor that misses an order keeps its earlier deadlines.
    pub(super) fn send(&self, order: &Order) {
        let line = serde_json::to_string(order).expect("an order has only numbers") + "\n";
        _ = rustix::io::write(&self.0, line.as_bytes());
    }

    /// Returns `true` when the supervisor stops the job, and `false` when it exits without doing so.
    pub(super) async fn stops_job(&self) -> bool {
        loop {
            match self.0.readable().await.and_then(|()| self.0.try_read(&mut [0])) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return matches!(read, Ok(1)),
            }
        }
    }
}

pub(super) struct ToTool(Lines<BufReader<UnixStream>>);

impl ToTool {
    /// Also returns the job's stdin.
    pub(super) fn open() -> io::Result<(Self, OwnedFd)> {
        let socket = StdStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
        let stdin = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut passed) => passed.next(),
            _ => None,
        });
        let stdin = stdin.ok_or_else(|| io::Error::other("its stdin has not arrived"))?;
        fcntl_setfd(&stdin, FdFlags::CLOEXEC)?;
        socket.set_nonblocking(true)?;
        Ok((Self(BufReader::new(UnixStream::from_std(socket)?).lines()), stdin))
    }

    /// Returns `None` if the tool has died. Cancel safe.
    pub(super) async fn receive(&mut self) -> Option<Order> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }

    pub(super) fn report_stop(&mut self) {
        _ = rustix::io::write(self.0.get_mut().get_ref(), &[0]);
    }
}
