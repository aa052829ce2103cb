//! Reads and decodes on a second thread, while the first one builds the state.

use std::io;

/// The items are passed in batches of about this size, in bytes. Smaller ones would cost more wake-ups.
const BATCH_BYTES: usize = 256 << 10;

/// Maximum number of batches that wait.
const BATCHES_MAX: usize = 4;

/// Passes `items` to `consume`. Each comes with its size in bytes.
///
/// # Errors
/// No thread can be started.
pub(crate) fn read_ahead<Item: Send, T>(
    items: impl Iterator<Item = (Item, usize)> + Send,
    consume: impl FnOnce(&mut dyn Iterator<Item = Item>) -> T,
) -> io::Result<T> {
    let (sender, batches) = std::sync::mpsc::sync_channel(BATCHES_MAX);
    let produce = move || {
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        for (item, bytes) in items {
            batch.push(item);
            batch_bytes += bytes + size_of::<Item>();
            if batch_bytes >= BATCH_BYTES {
                batch_bytes = 0;
                sender.send(std::mem::take(&mut batch))?;
            }
        }
        sender.send(batch)
    };
    // The scope passes on a panic of the reader, so an early end of the items cannot go unnoticed.
    std::thread::scope(|scope| {
        std::thread::Builder::new().name("read-ahead".to_owned()).spawn_scoped(scope, produce)?;
        Ok(consume(&mut batches.into_iter().flatten()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_items_arrive_in_order() {
        for bytes in [0, 1000, 2 * BATCH_BYTES] {
            let all = read_ahead((0..1000).map(|item| (item, bytes)), |items| items.collect::<Vec<_>>());
            assert_eq!(all.unwrap(), (0..1000).collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_reader_stops_with_the_consumer() {
        let first = read_ahead(std::iter::repeat((7, 1000)), |items| items.next());
        assert_eq!(first.unwrap(), Some(7));
    }
}
