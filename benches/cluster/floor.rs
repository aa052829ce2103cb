//! The lower bound for the latency of a replicated write: only its messages and its fsyncs.
//!
//! A client sends a request to a leader. The leader sends an entry to two followers, and syncs the
//! entry to its log. Each follower does the same and acknowledges the entry. The leader responds
//! after the first acknowledgement. All of them are threads with blocking sockets, which need the
//! fewest wakeups.

use crate::failure::Failure;
use crate::histogram::Histogram;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

const WRITES: usize = 500;

// Sizes in bytes, for a PUT with a value of 256 bytes.
const REQUEST: usize = 381;
const ENTRY: usize = 372;
const LOGGED: usize = 440;
const ACKNOWLEDGEMENT: usize = 47;
const RESPONSE: usize = 910;

/// A preallocated log file, which makes syncs faster.
struct Log(File, PathBuf);

impl Log {
    fn new(dir: &Path, name: &str) -> std::io::Result<Self> {
        let path = dir.join(format!("floor-{name}-{}", std::process::id()));
        let mut file = File::create(&path)?;
        file.write_all(&vec![0; WRITES * LOGGED])?;
        file.sync_all()?;
        file.seek(SeekFrom::Start(0))?;
        Ok(Self(file, path))
    }

    fn append(&mut self) -> std::io::Result<()> {
        self.0.write_all(&[0x5a; LOGGED])?;
        self.0.sync_data()
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.1);
    }
}

fn connect(listener: &TcpListener) -> std::io::Result<(TcpStream, TcpStream)> {
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

fn follow(mut leader: TcpStream, mut log: Log) -> std::io::Result<()> {
    let mut entry = [0; ENTRY];
    for _ in 0..WRITES {
        leader.read_exact(&mut entry)?;
        log.append()?;
        leader.write_all(&[1; ACKNOWLEDGEMENT])?;
    }
    Ok(())
}

fn lead(mut client: TcpStream, mut followers: [TcpStream; 2], mut log: Log) -> std::io::Result<()> {
    let mut request = [0; REQUEST];
    let mut acknowledged = [0; ACKNOWLEDGEMENT];
    for _ in 0..WRITES {
        client.read_exact(&mut request)?;
        for follower in &mut followers {
            follower.write_all(&[1; ENTRY])?;
        }
        log.append()?;
        followers[0].read_exact(&mut acknowledged)?;
        client.write_all(&[1; RESPONSE])?;
        followers[1].read_exact(&mut acknowledged)?;
    }
    Ok(())
}

/// Measures the latency of sequential writes.
pub(crate) fn measure(dir: &Path) -> Result<Histogram, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (mut client, leader) = connect(&listener)?;
    let (to_first, first) = connect(&listener)?;
    let (to_second, second) = connect(&listener)?;
    let logs = (Log::new(dir, "leader")?, Log::new(dir, "first")?, Log::new(dir, "second")?);
    let threads = [
        thread::spawn(move || lead(leader, [to_first, to_second], logs.0)),
        thread::spawn(move || follow(first, logs.1)),
        thread::spawn(move || follow(second, logs.2)),
    ];
    let mut times = Histogram::default();
    let mut response = [0; RESPONSE];
    for _ in 0..WRITES {
        let started = Instant::now();
        client.write_all(&[1; REQUEST])?;
        client.read_exact(&mut response)?;
        times.record(started.elapsed().as_nanos() as u64);
    }
    for thread in threads {
        thread.join().map_err(|_| "a thread panicked")??;
    }
    Ok(times)
}
