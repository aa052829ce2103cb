//! Frees large values on a short-lived thread. No result of the store depends on that thread.

use std::sync::OnceLock;

static AT_START: OnceLock<fn()> = OnceLock::new();

/// Sets a function that each thread calls before it frees removed keys. Only the first call counts.
///
/// Freeing takes longer than the removal, and must not take the cores from the writes after it. So
/// a member lowers the priority of the thread here, which needs a call of the system.
pub fn on_start_of_freeing(prepare_thread: fn()) {
    AT_START.get_or_init(|| prepare_thread);
}

/// Drops a value on another thread, or on this one if none can be started.
pub(super) fn free_elsewhere(value: impl Send + 'static) {
    let free = move || {
        if let Some(prepare_thread) = AT_START.get() {
            prepare_thread();
        }
        drop(value);
    };
    let _ = std::thread::Builder::new().name("free".into()).spawn(free);
}
