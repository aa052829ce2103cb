//! Reads the files of a log that raft-engine refuses. It would also drop the entries before a compaction,
//! which an older checkpoint needs.
//!
//! A file has a header, and then batches. Numbers are big-endian, except the CRC-32.
//!
//! ```text
//! batch = length (7 bytes), compression (1), offset of the footer (8), [entries, CRC-32], footer, CRC-32
//! ```
//!
//! The footer of an appended batch ends with our [`LogMeta`], which has its own checksum.

use super::files;
use super::log_damage::files_with_suffix;
use super::log_file_system::CUT_SUFFIX;
use super::log_meta::{ENCODED_LEN, LogMeta};
use prost::encoding::{DecodeContext, decode_key, skip_field};
use protobuf::Message as _;
use raft::eraftpb::Entry;
use std::io::Read as _;
use std::path::Path;

const FILE_HEADER_LEN: usize = 69;
const BATCH_HEADER_LEN: usize = 16;
const CRC_LEN: usize = 4;

/// The fields of an entry are encoded in order, and each entry has a term and then an index.
const TERM_FIELD: u32 = 2;

pub(super) struct Batch {
    pub(super) entries: Vec<Entry>,
    /// `None` if it is damaged, or if the engine has moved these entries out of an old file.
    pub(super) meta: Option<LogMeta>,
}

/// The batches whose entries are intact, oldest first.
pub(super) fn batches(dir: &Path) -> impl Iterator<Item = Batch> + use<> {
    let paths = [".rewrite", ".raftlog"].map(|suffix| files_with_suffix(dir, suffix)).concat();
    paths.into_iter().flat_map(|path| {
        let mut bytes = Vec::new();
        // A start that has failed may have cut the end off. After an error, what was read still counts.
        for part in [path.clone(), files::with_suffix(&path, CUT_SUFFIX)] {
            _ = files::options().read(true).open(part).and_then(|mut file| file.read_to_end(&mut bytes));
        }
        let mut rest = bytes.get(FILE_HEADER_LEN..).unwrap_or_default();
        let parts = std::iter::from_fn(|| split_batch(&mut rest));
        let intact = parts.filter_map(|(block, footer)| {
            let meta = footer.last_chunk::<{ ENCODED_LEN + CRC_LEN }>();
            let meta = meta.and_then(|end| LogMeta::decode(&path, &end[..ENCODED_LEN]).ok());
            Some(Batch { entries: decode_entries(block)?, meta })
        });
        intact.collect::<Vec<_>>()
    })
}

/// Takes the entries and the footer of the next batch. Never searches for one, because a value could
/// look like it.
fn split_batch<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let number = |at: usize| Some(u64::from_be_bytes(*rest.get(at..)?.first_chunk()?));
    let len = usize::try_from(number(0)? >> 8).ok()?;
    let footer = usize::try_from(number(8)?).ok()?;
    let batch = rest.split_off(..len)?;
    Some((batch.get(BATCH_HEADER_LEN..footer)?, &batch[footer..]))
}

fn decode_entries(block: &[u8]) -> Option<Vec<Entry>> {
    let Some((block, stored)) = block.split_last_chunk::<CRC_LEN>() else {
        return block.is_empty().then(Vec::new);
    };
    let mut crc = flate2::Crc::new();
    crc.update(block);
    if crc.sum().to_le_bytes() != *stored {
        return None;
    }
    let mut bounds = Vec::new();
    let mut previous = u32::MAX;
    let mut rest = block;
    while !rest.is_empty() {
        let at = block.len() - rest.len();
        let (field, kind) = decode_key(&mut rest).ok()?;
        skip_field(kind, field, &mut rest, DecodeContext::default()).ok()?;
        bounds.extend((previous > TERM_FIELD && field <= TERM_FIELD).then_some(at));
        previous = field;
    }
    bounds.push(block.len());
    bounds.windows(2).map(|pair| Entry::parse_from_bytes(&block[pair[0]..pair[1]]).ok()).collect()
}
