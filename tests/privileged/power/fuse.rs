//! Serves a [`Disk`] as a file system, with the operations that the server needs.
//!
//! Files use direct I/O without a cache, so each write(2) is an operation of the disk. `mmap` does
//! not work; neither raft-engine nor sled use it. The kernel handles `flock`, and
//! `sync_file_range`, which therefore syncs nothing.

use crate::power::disk::{Disk, Ino, Op};
use crate::power::mount::Shared;
use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr,
    WriteFlags,
};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use std::ffi::OsStr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

/// How long the kernel may cache names and attributes.
const UNCACHED: &Duration = &Duration::ZERO;

const BLOCK_BYTES: u32 = 4096;

/// Responds to the kernel.
pub struct Server {
    pub shared: Arc<Shared>,
    pub rng: Mutex<ChaCha8Rng>,
}

impl Server {
    /// Runs an operation, unless the power is off.
    fn with_disk<T>(&self, operation: impl FnOnce(&mut Disk) -> Result<T, Errno>) -> Result<T, Errno> {
        let mut disk = self.shared.disk.lock().unwrap();
        let mut behaviour = self.shared.behaviour.lock().unwrap();
        behaviour.off |= behaviour.off_at.is_some_and(|at| disk.operations() >= at);
        if behaviour.off {
            return Err(Errno::EIO);
        }
        drop(behaviour);
        operation(&mut disk)
    }

    fn capacity(&self) -> u64 {
        self.shared.behaviour.lock().unwrap().capacity
    }

    /// Returns whether a file must grow to reach `end`. Fails if there is no space for that.
    fn check_space(&self, disk: &Disk, ino: Ino, end: usize) -> Result<bool, Errno> {
        let grows = end.saturating_sub(disk.node(ino).ok_or(Errno::ENOENT)?.data.len()) as u64;
        if grows > 0 && disk.bytes() + grows > self.capacity() { Err(Errno::ENOSPC) } else { Ok(grows > 0) }
    }
}

impl Filesystem for Server {
    fn lookup(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(reply, self.with_disk(|disk| attributes(disk, child(disk, dir.0, name)?)));
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        attr(reply, self.with_disk(|disk| attributes(disk, ino.0)));
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        SetAttr { mode, size, .. }: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let changed = self.with_disk(|disk| {
            if let Some(size) = size {
                disk.apply(Op::Resize { ino: ino.0, len: size as usize });
            }
            if let Some(mode) = mode {
                disk.node_mut(ino.0).ok_or(Errno::ENOENT)?.mode = mode.bits().into();
            }
            attributes(disk, ino.0)
        });
        attr(reply, changed);
    }

    fn mkdir(
        &self,
        _: &Request,
        dir: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        entry(reply, self.with_disk(|disk| create(disk, dir.0, name, true, mode.bits().into())));
    }

    fn create(
        &self,
        _: &Request,
        dir: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyCreate,
    ) {
        match self.with_disk(|disk| create(disk, dir.0, name, false, mode.bits().into())) {
            Ok(file) => {
                reply.created(UNCACHED, &file, Generation(0), FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
            }
            Err(errno) => reply.error(errno),
        }
    }

    fn unlink(&self, _: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = self.with_disk(|disk| {
            check_empty(disk, child(disk, dir.0, name)?)?;
            disk.apply(Op::Remove { dir: dir.0, name: text(name) });
            Ok(())
        });
        empty(reply, removed);
    }

    fn rmdir(&self, request: &Request, dir: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, dir, name, reply);
    }

    fn rename(
        &self,
        _: &Request,
        dir: INodeNo,
        name: &OsStr,
        new_dir: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let renamed = self.with_disk(|disk| {
            child(disk, dir.0, name)?;
            if let Ok(replaced) = child(disk, new_dir.0, new_name) {
                check_empty(disk, replaced)?;
            }
            disk.apply(Op::Rename { from: (dir.0, text(name)), to: (new_dir.0, text(new_name)) });
            Ok(())
        });
        empty(reply, renamed);
    }

    fn open(&self, request: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        self.opendir(request, ino, flags, reply);
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        match self.with_disk(|disk| disk.node_mut(ino.0).map(|node| node.opened += 1).ok_or(Errno::ENOENT)) {
            Ok(()) => reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO),
            Err(errno) => reply.error(errno),
        }
    }

    fn release(
        &self,
        request: &Request,
        ino: INodeNo,
        file: FileHandle,
        flags: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.releasedir(request, ino, file, flags, reply);
    }

    /// Always succeeds. A power cut closes all files, but the kernel may still send this request later.
    fn releasedir(&self, _: &Request, ino: INodeNo, _: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        let _ = self.with_disk(|disk| {
            Ok(disk.node_mut(ino.0).map(|node| node.opened = node.opened.saturating_sub(1)))
        });
        reply.ok();
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        at: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let read = self.with_disk(|disk| {
            let rest = disk.node(ino.0).ok_or(Errno::ENOENT)?.data.get(at as usize..).unwrap_or_default();
            Ok(rest[..rest.len().min(size as usize)].to_vec())
        });
        match read {
            Ok(data) => reply.data(&data),
            Err(errno) => reply.error(errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        at: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.with_disk(|disk| {
            self.check_space(disk, ino.0, at as usize + data.len())?;
            disk.apply(Op::Write { ino: ino.0, at: at as usize, data: data.to_vec() });
            Ok(())
        });
        match written {
            Ok(()) => reply.written(data.len() as u32),
            Err(errno) => reply.error(errno),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        at: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        if !mode.is_empty() {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let len = (at + length) as usize;
        let allocated = self.with_disk(|disk| {
            if self.check_space(disk, ino.0, len)? {
                disk.apply(Op::Resize { ino: ino.0, len });
            }
            Ok(())
        });
        empty(reply, allocated);
    }

    /// Syncs the operations that completed before the sync began.
    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let before = self.shared.disk.lock().unwrap().operations();
        let longest_us = self.shared.behaviour.lock().unwrap().sync_us;
        let duration = Duration::from_micros(self.rng.lock().unwrap().random_range(0..=longest_us));
        std::thread::sleep(duration);
        let synced = self.with_disk(|disk| {
            disk.apply(Op::Sync { ino: ino.0, before });
            Ok(())
        });
        empty(reply, synced);
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, dir: FileHandle, data: bool, reply: ReplyEmpty) {
        self.fsync(request, ino, dir, data, reply);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, after: u64, mut reply: ReplyDirectory) {
        let listed = self.with_disk(|disk| {
            let names = &disk.node(ino.0).ok_or(Errno::ENOENT)?.names;
            // Sorted by inode, because programs delete files while they list the directory.
            let mut children: Vec<(Ino, &String)> = names.iter().map(|(name, ino)| (*ino, name)).collect();
            children.sort_unstable();
            for (child, name) in children.into_iter().filter(|(child, _)| *child > after) {
                let is_full = reply.add(INodeNo(child), child, kind(disk, child), name);
                if is_full {
                    break;
                }
            }
            Ok(())
        });
        match listed {
            Ok(()) => reply.ok(),
            Err(errno) => reply.error(errno),
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let (capacity, block) = (self.capacity(), u64::from(BLOCK_BYTES));
        match self.with_disk(|disk| Ok(capacity.saturating_sub(disk.bytes()) / block)) {
            Ok(free) => {
                reply.statfs(capacity / block, free, free, 1 << 20, 1 << 20, BLOCK_BYTES, 255, BLOCK_BYTES);
            }
            Err(errno) => reply.error(errno),
        }
    }
}

fn empty(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

fn entry(reply: ReplyEntry, result: Result<FileAttr, Errno>) {
    match result {
        Ok(found) => reply.entry(UNCACHED, &found, Generation(0)),
        Err(errno) => reply.error(errno),
    }
}

fn attr(reply: ReplyAttr, result: Result<FileAttr, Errno>) {
    match result {
        Ok(found) => reply.attr(UNCACHED, &found),
        Err(errno) => reply.error(errno),
    }
}

fn text(name: &OsStr) -> String {
    name.to_str().unwrap().to_owned()
}

fn child(disk: &Disk, dir: Ino, name: &OsStr) -> Result<Ino, Errno> {
    disk.node(dir).and_then(|dir| dir.names.get(&text(name))).copied().ok_or(Errno::ENOENT)
}

fn check_empty(disk: &Disk, ino: Ino) -> Result<(), Errno> {
    if disk.node(ino).is_some_and(|node| !node.names.is_empty()) { Err(Errno::ENOTEMPTY) } else { Ok(()) }
}

/// Creates a directory, or creates and opens a file.
fn create(disk: &mut Disk, dir: Ino, name: &OsStr, is_dir: bool, mode: u32) -> Result<FileAttr, Errno> {
    if child(disk, dir, name).is_ok() {
        return Err(Errno::EEXIST);
    }
    let ino = disk.fresh_ino();
    disk.apply(Op::Create { dir, name: text(name), ino, is_dir, mode });
    disk.node_mut(ino).ok_or(Errno::ENOENT)?.opened = u32::from(!is_dir);
    attributes(disk, ino)
}

fn kind(disk: &Disk, ino: Ino) -> FileType {
    if disk.node(ino).is_some_and(|node| node.is_dir) { FileType::Directory } else { FileType::RegularFile }
}

fn attributes(disk: &Disk, ino: Ino) -> Result<FileAttr, Errno> {
    let node = disk.node(ino).ok_or(Errno::ENOENT)?;
    let size = node.data.len() as u64;
    Ok(FileAttr {
        ino: INodeNo(ino),
        size,
        blocks: size.div_ceil(512),
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: kind(disk, ino),
        perm: (node.mode & 0o7777) as u16,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: BLOCK_BYTES,
        flags: 0,
    })
}
