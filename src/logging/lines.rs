//! The lines of the log: for people, for the journal of systemd, or JSON.
//!
//! Members appear with their names, for example `peer=n2 (72d6d1195c115210)`.

use super::outputs::{self, Output};
use super::queue::{self, Queue};
use super::{LEVEL_SETTER, member_name};
use crate::text::printable;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Debug, Display};
use std::io::{IsTerminal, stderr, stdout};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Fields whose values are IDs of members.
const MEMBER_FIELDS: [&str; 4] = ["leader", "member", "peer", "to"];

/// The beginning of raft-engine's warning that the last write to the log was incomplete.
const INCOMPLETE_WRITE: &str = "Truncating log file due to broken";

/// The target of events that standard error has already got in another form.
const PRINTED: &str = "quorate::failure";

/// How long a blocked output delays the exit.
const FLUSH_TIME: Duration = Duration::from_secs(5);

/// The queues of all outputs. The first one is for standard error, which gets failures even if it is no output.
static QUEUES: OnceLock<Vec<Arc<Queue>>> = OnceLock::new();

/// Logs to the targets of `-log-outputs`, unless the embedding program has set up its own logging.
pub(crate) fn init(level: &str, json: bool, outputs: &[String]) -> Result<(), String> {
    let mut queues = Vec::new();
    let mut queued = |output: Box<dyn std::io::Write + Send>| {
        let report =
            |lines| tracing::warn!(lines, "dropped log lines, because an output was blocked or too slow");
        let queue = Queue::start(output, report)
            .map_err(|error| format!("cannot start a thread for the log: {error}"));
        queue.inspect(|queue| queues.push(Arc::clone(queue)))
    };
    let errors = queued(Box::new(stderr()))?;
    let mut lines = Vec::new();
    for output in outputs::parse(outputs) {
        let (writer, style) = match output {
            Output::Stderr => (
                BoxMakeWriter::new(Arc::clone(&errors).with_filter(|event| event.target() != PRINTED)),
                style_for(&stderr()),
            ),
            Output::Stdout => (BoxMakeWriter::new(queued(Box::new(stdout()))?), style_for(&stdout())),
            Output::File(path) => {
                (BoxMakeWriter::new(queued(Box::new(outputs::open(path)?))?), Style::Text { color: false })
            }
        };
        let style = if json { Style::Json } else { style };
        lines.push(tracing_subscriber::fmt::layer().with_writer(writer).event_format(style));
    }
    let targets = filter(level).unwrap_or_else(|_| Targets::new().with_default(LevelFilter::INFO));
    let (layer, handle) = reload::Layer::new(targets);
    if tracing_subscriber::registry().with(layer).with(lines).try_init().is_ok() {
        let set_level = move |level: &str| {
            let level = parse_level(level)?;
            handle.reload(filter(&level)?).map_err(|error| error.to_string())?;
            tracing::info!(level, "the log level was changed");
            Ok(())
        };
        let _ = LEVEL_SETTER.set(Box::new(set_level));
        let _ = QUEUES.set(queues);
        std::panic::set_hook(Box::new(report_panic));
    }
    Ok(())
}

/// Waits a few seconds at most for the lines that are not written yet. Call it before the process exits.
pub(crate) fn flush() {
    if let Some(queues) = QUEUES.get() {
        queue::flush(queues, FLUSH_TIME);
    }
}

/// The default hook writes to standard error itself. If that blocked, nobody would learn of the panic.
fn report_panic(panic: &PanicHookInfo<'_>) {
    print_failure(&format!("thread '{}' {panic}", std::thread::current().name().unwrap_or_default()));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        print_problem(Level::ERROR, &backtrace);
    }
    flush(); // the panic may end the process
}

fn style_for(stream: &(impl AsFd + IsTerminal)) -> Style {
    if is_journal(stream) { Style::Journal } else { Style::Text { color: stream.is_terminal() } }
}

fn filter(level: &str) -> Result<Targets, String> {
    // At its info level, raft-engine logs the duration of each start.
    format!("raft_engine=warn,{level}").parse().map_err(|error| format!("{error}"))
}

/// Reads a value of `-log-level`: a level, or a list such as `warn,quorate=debug`.
pub(crate) fn parse_level(text: &str) -> Result<String, String> {
    // These levels exist only in etcd.
    if ["dpanic", "panic", "fatal"].contains(&text) {
        return Ok("error".to_owned());
    }
    // `Targets` treats any other word as the name of a module, and then disables all other logs.
    let is_directive = |part: &str| part.contains('=') || part.parse::<LevelFilter>().is_ok();
    if text.split(',').all(is_directive) && text.parse::<Targets>().is_ok() {
        return Ok(text.to_owned());
    }
    Err("it must be error, warn, info, debug or trace, or directives such as warn,quorate=debug".to_owned())
}

/// Whether systemd has connected a stream to its journal. See systemd.exec(5).
fn is_journal(stream: &impl AsFd) -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(stream).is_ok_and(|file| journal == format!("{}:{}", file.st_dev, file.st_ino))
}

/// Reports why the program ends: on standard error, and in the other targets of the log.
pub(crate) fn print_failure(text: &str) {
    tracing::error!(target: PRINTED, "{text}");
    print_problem(Level::ERROR, &text);
}

/// Prints a problem of the program to standard error, before or after there is a log.
pub fn print_problem(level: Level, text: &dyn Display) {
    let prefix = if is_journal(&stderr()) { format!("<{}>", priority(level)) } else { String::new() };
    for line in text.to_string().lines() {
        let line = format!("{prefix}quorate: {}\n", printable(line));
        match QUEUES.get() {
            Some(queues) => queues[0].push(line.into_bytes()),
            None => eprint!("{line}"),
        }
    }
}

/// The priority in the journal. See sd-daemon(3).
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

/// The format of a line.
#[derive(Clone, Copy, Debug)]
enum Style {
    Text {
        color: bool,
    },
    /// With the priority in the prefix, and without the time.
    Journal,
    /// The keys are those of etcd's log.
    Json,
}

/// The message and the fields of an event, as text.
#[derive(Default)]
struct Line {
    message: String,
    /// The file and the line in the source.
    caller: (&'static str, u32),
    fields: Vec<(&'static str, String)>,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = format!("{value:?}");
        match field.name() {
            "message" => self.message = text,
            name if name.starts_with("log.") => {} // the place in the source of another crate
            name => self.fields.push((name, with_name(name, text))),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name if name.starts_with("log.") => {}
            name => self.fields.push((name, with_name(name, value.to_owned()))),
        }
    }
}

/// Adds its name to the ID of a member.
fn with_name(field: &str, value: String) -> String {
    match member_name(&value).filter(|_| MEMBER_FIELDS.contains(&field)) {
        Some(name) => format!("{name} ({value})"),
        None => value,
    }
}

impl Line {
    fn of(event: &Event<'_>) -> (Level, Self) {
        let source = event.metadata();
        let caller = (source.file().unwrap_or(source.target()), source.line().unwrap_or_default());
        let mut line = Self { caller, ..Self::default() };
        event.record(&mut line);
        if line.message.starts_with(INCOMPLETE_WRITE) {
            // Damage in the middle of the log is found by the recovery.
            "removed an incomplete write from the end of the log, as after every crash"
                .clone_into(&mut line.message);
            return (Level::INFO, line);
        }
        (*event.metadata().level(), line)
    }

    fn write(&self, level: Level, style: Style, out: &mut Writer<'_>) -> fmt::Result {
        match style {
            Style::Json => return self.write_json(level, out),
            Style::Text { color } => {
                SystemTime.format_time(out)?;
                let code = match level {
                    Level::ERROR => 31,
                    Level::WARN => 33,
                    _ => 32,
                };
                if color {
                    write!(out, " \x1b[{code}m{level:>5}\x1b[0m ")?;
                } else {
                    write!(out, " {level:>5} ")?;
                }
            }
            Style::Journal => write!(out, "<{}>", priority(level))?,
        }
        // A line break would begin a new entry of the journal, and could forge lines.
        out.write_str(&printable(&self.message))?;
        for (name, value) in &self.fields {
            write!(out, " {name}={}", printable(value))?;
        }
        writeln!(out)
    }

    fn write_json(&self, level: Level, out: &mut Writer<'_>) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let mut object = serde_json::Map::new();
        for (name, value) in &self.fields {
            object.insert((*name).to_owned(), value.as_str().into());
        }
        object.insert("level".to_owned(), level.as_str().to_lowercase().into());
        object.insert("ts".to_owned(), time.into());
        let (file, number) = self.caller;
        object.insert("caller".to_owned(), format!("{}:{number}", file.trim_start_matches("src/")).into());
        object.insert("msg".to_owned(), self.message.as_str().into());
        writeln!(out, "{}", serde_json::Value::Object(object))
    }
}

impl<S, N> FormatEvent<S, N> for Style
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let (level, line) = Line::of(event);
        line.write(level, *self, &mut out)
    }
}

#[cfg(test)]
mod tests {
    use super::super::set_names;
    use super::*;

    fn written(style: Style) -> String {
        let mut text = String::new();
        let line = Line {
            message: "lost\nit".to_owned(),
            caller: ("src/member/mod.rs", 7),
            fields: vec![("peer", with_name("peer", "ab".to_owned())), ("took_ms", "7".to_owned())],
        };
        line.write(Level::WARN, style, &mut Writer::new(&mut text)).unwrap();
        text
    }

    #[test]
    fn lines_have_priorities_and_names() {
        set_names([(0xab, "n2")]);
        assert_eq!(written(Style::Journal), "<4>lost\\nit peer=n2 (ab) took_ms=7\n");
        assert!(
            written(Style::Text { color: false }).ends_with("Z  WARN lost\\nit peer=n2 (ab) took_ms=7\n")
        );
        let json: serde_json::Value = serde_json::from_str(&written(Style::Json)).unwrap();
        assert_eq!((&json["level"], &json["msg"]), (&"warn".into(), &"lost\nit".into()));
        assert_eq!(json["peer"], "n2 (ab)");
        assert_eq!(json["caller"], "member/mod.rs:7");
    }
}
