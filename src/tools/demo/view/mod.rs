//! The live view: draws the state ten times a second on the terminal's alternate screen.
//!
//! It draws and reads the keyboard on a separate thread, so that a slow terminal does not delay the
//! demonstration.

mod layout;

use super::error::Failure;
use super::interrupts::Interrupts;
use super::state::SharedState;
use crate::text::printable;
use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::event::{Event, KeyCode, KeyEventKind, KeyModifiers};
use crossterm::style::{Attribute, Color, Print, ResetColor, SetAttribute, SetForegroundColor};
use crossterm::terminal::{
    BeginSynchronizedUpdate, Clear, ClearType, EndSynchronizedUpdate, EnterAlternateScreen,
    LeaveAlternateScreen, disable_raw_mode, enable_raw_mode, size,
};
use crossterm::{QueueableCommand as _, queue};
use layout::{Line, Style};
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::Notify;

/// Time between two frames.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);

/// Whether the terminal can move its cursor.
pub(super) fn is_supported() -> bool {
    std::env::var_os("TERM").is_some_and(|term| !term.is_empty() && term != "dumb")
}

/// The running view. Dropping it restores the terminal.
#[derive(Debug)]
pub(super) struct LiveView {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    _screen: Screen,
}

impl LiveView {
    pub(super) fn start(state: Arc<SharedState>, interrupts: &Interrupts) -> Result<Self, Failure> {
        let failed =
            |error: std::io::Error| Failure(format!("cannot draw on this terminal, try --plain: {error}"));
        let screen = Screen::enter().map_err(failed)?;
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, key_pressed) = (Arc::clone(&stop), Arc::clone(&interrupts.key_pressed));
        let draw = move || {
            while !stopped.load(Ordering::Relaxed) {
                // Ignores errors: the next frame may succeed, and the demonstration does not need
                // the view.
                let _ = draw(&state);
                wait_for_key(&key_pressed);
            }
        };
        let thread = std::thread::Builder::new().name("view".to_owned()).spawn(draw).map_err(failed)?;
        Ok(Self { stop, thread: Some(thread), _screen: screen })
    }
}

impl Drop for LiveView {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The terminal's alternate screen, without cursor and echo. Dropping it restores the terminal.
#[derive(Debug)]
struct Screen;

impl Screen {
    fn enter() -> std::io::Result<Self> {
        enable_raw_mode()?;
        let screen = Self; // restores the terminal if the next lines fail
        let mut out = std::io::stdout().lock();
        queue!(out, EnterAlternateScreen, Hide)?;
        out.flush()?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let mut out = std::io::stdout().lock();
        let _ = queue!(out, ResetColor, Show, LeaveAlternateScreen);
        let _ = out.flush();
        let _ = disable_raw_mode();
    }
}

/// Waits for the next frame. Notifies `key_pressed` if the user presses q, Esc or Ctrl-C.
fn wait_for_key(key_pressed: &Notify) {
    match crossterm::event::poll(FRAME_INTERVAL) {
        Ok(false) => {}
        Ok(true) => match crossterm::event::read() {
            Ok(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                let control_c =
                    key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
                if control_c || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc) {
                    key_pressed.notify_one();
                }
            }
            _ => {}
        },
        // There is no keyboard.
        Err(_) => std::thread::sleep(FRAME_INTERVAL),
    }
}

fn draw(state: &SharedState) -> std::io::Result<()> {
    let (width, height) = size()?;
    let lines = layout::screen(&state.lock(), usize::from(height));
    let mut frame = Vec::new();
    frame.queue(BeginSynchronizedUpdate)?;
    for (row, line) in (0..height).zip(&lines) {
        frame.queue(MoveTo(0, row))?;
        draw_line(&mut frame, line, usize::from(width))?;
        frame.queue(Clear(ClearType::UntilNewLine))?;
    }
    if lines.len() < usize::from(height) {
        frame.queue(MoveTo(0, lines.len() as u16))?.queue(Clear(ClearType::FromCursorDown))?;
    }
    frame.queue(EndSynchronizedUpdate)?;
    let mut out = std::io::stdout().lock();
    out.write_all(&frame)?;
    out.flush()
}

/// Draws a line and cuts it at the edge of the terminal.
fn draw_line(frame: &mut Vec<u8>, line: &Line, mut width: usize) -> std::io::Result<()> {
    for (style, text) in line {
        let text: String = printable(text).chars().take(width).collect();
        width -= text.chars().count();
        match style {
            Style::Plain => {}
            Style::Bold => queue!(frame, SetAttribute(Attribute::Bold))?,
            Style::Dim => queue!(frame, SetAttribute(Attribute::Dim))?,
            Style::Good => queue!(frame, SetForegroundColor(Color::Green))?,
            Style::Bad => queue!(frame, SetForegroundColor(Color::Red))?,
            Style::Warning => queue!(frame, SetForegroundColor(Color::Yellow))?,
        }
        queue!(frame, Print(text), ResetColor, SetAttribute(Attribute::Reset))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_cannot_control_the_terminal() {
        let mut frame = Vec::new();
        draw_line(&mut frame, &vec![(Style::Plain, "/a\x1b[2J\n".to_owned())], 80).unwrap();
        assert!(frame.starts_with(br"/a\u{1b}[2J\n"));
    }
}
