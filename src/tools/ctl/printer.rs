//! Collects output in the format of `--write-out`, and writes it to stdout.

use super::error::{BAD_FEATURE, Error, Result};
use super::line::Line;
use super::methods::Reply;
use super::{go, json};
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::mvccpb::KeyValue;
use crate::tools::cli::failure::Failure;
use crate::tools::cli::{log, terminal};
use crate::tools::table;
use std::fmt::Display;
use std::io::Write as _;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Simple,
    Json,
    Table,
    Fields,
    Protobuf,
}

#[derive(Clone)]
pub(super) struct Printer {
    pub(super) format: Format,
    pub(super) is_hex: bool,
    omits_keys: bool,
    buffer: Vec<u8>,
}

impl Printer {
    pub(super) fn new(line: &Line) -> Result<Self> {
        let format = match line.flags.text("write-out").unwrap_or("simple") {
            "simple" => Format::Simple,
            "json" => Format::Json,
            "table" => Format::Table,
            "fields" => Format::Fields,
            "protobuf" => Format::Protobuf,
            _ => return Err(Error::new(BAD_FEATURE, "unsupported output format")),
        };
        let (is_hex, omits_keys) = (line.flags.bool("hex"), line.flags.bool("print-value-only"));
        Ok(Self { format, is_hex, omits_keys, buffer: Vec::new() })
    }

    /// Whether the format has lines of text for each command.
    pub(super) fn is_text(&self) -> bool {
        matches!(self.format, Format::Simple | Format::Fields)
    }

    pub(super) fn is_simple(&self) -> bool {
        self.format == Format::Simple
    }

    /// Writes what was collected. On a terminal, control characters are escaped.
    pub(super) fn flush(&mut self) -> Result {
        let mut bytes = std::mem::take(&mut self.buffer);
        if terminal::is_stdout() {
            bytes = terminal::value(&String::from_utf8_lossy(&bytes)).into_owned().into_bytes();
        }
        let mut out = log::stdout();
        Ok(out.write_all(&bytes).and_then(|()| out.flush()).map_err(Failure::from)?)
    }

    /// Prints one line at once.
    pub(super) fn say(&mut self, text: &dyn Display) -> Result {
        self.line(text);
        self.flush()
    }

    pub(super) fn line(&mut self, text: &dyn Display) {
        // Writing to a vector cannot fail.
        let _ = writeln!(self.buffer, "{text}");
    }

    /// Adds a line that contains keys or values. On a terminal, it stays one line.
    pub(super) fn bytes(&mut self, parts: &[&[u8]]) {
        if terminal::is_stdout() {
            return self.line(&terminal::key(&String::from_utf8_lossy(&parts.concat())));
        }
        self.buffer.extend(parts.concat());
        self.buffer.push(b'\n');
    }

    /// Like [`Self::bytes`], after a tab.
    pub(super) fn indented(&mut self, parts: &[&[u8]]) {
        self.buffer.push(b'\t');
        self.bytes(parts);
    }

    /// The error for a format that this command does not have.
    pub(super) fn unsupported(&self) -> Error {
        let name = format!("{:?}", self.format).to_lowercase();
        Error::new(BAD_FEATURE, format_args!("{name} not supported as output format"))
    }

    /// Prints a whole response as JSON or protobuf. Fails for the other formats.
    pub(super) fn encoded(&mut self, reply: &Reply) -> Result {
        match self.format {
            Format::Json => {
                let has_hex_ids = self.is_hex && reply.path.contains(".Cluster/");
                self.line(&json::reply(reply, has_hex_ids)?);
            }
            Format::Protobuf => self.buffer.extend_from_slice(&reply.bytes),
            _ => return Err(self.unsupported()),
        }
        self.flush()
    }

    /// Prints a response whose simple form is this text, and which has no form as fields.
    pub(super) fn summary(&mut self, reply: &Reply, text: &dyn Display) -> Result {
        if self.is_simple() { self.say(text) } else { self.encoded(reply) }
    }

    /// Prints a response whose simple form is this text, and whose only field is its header.
    pub(super) fn confirm(&mut self, reply: &Reply, text: &dyn Display) -> Result {
        if self.format != Format::Fields {
            return self.summary(reply, text);
        }
        // The header is the first field of each response.
        self.header(reply.decode::<pb::CompactionResponse>()?.header);
        self.flush()
    }

    /// Adds a line, if the format is `fields`.
    pub(super) fn field(&mut self, name: &str, value: &dyn Display) {
        if self.format == Format::Fields {
            self.line(&format_args!("\"{name}\" : {value}"));
        }
    }

    pub(super) fn quoted_field(&mut self, name: &str, value: &[u8]) {
        self.field(name, &go::quote(value));
    }

    /// A field with the ID of a member or a cluster.
    pub(super) fn id_field(&mut self, name: &str, id: u64) {
        self.field(name, &if self.is_hex { format!("{id:x}") } else { id.to_string() });
    }

    pub(super) fn lease_field(&mut self, name: &str, id: i64) {
        self.field(name, &if self.is_hex { go::lease_id(id) } else { id.to_string() });
    }

    pub(super) fn header(&mut self, header: Option<pb::ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.id_field("ClusterID", header.cluster_id);
        self.id_field("MemberID", header.member_id);
        if header.revision > 0 {
            self.field("Revision", &header.revision);
        }
        self.field("RaftTerm", &header.raft_term);
    }

    /// Adds a key and its value. The names of its fields begin with `prefix`.
    pub(super) fn pair(&mut self, prefix: &str, pair: &KeyValue) {
        if self.format == Format::Fields {
            self.quoted_field(&format!("{prefix}Key"), &pair.key);
            self.field(&format!("{prefix}CreateRevision"), &pair.create_revision);
            self.field(&format!("{prefix}ModRevision"), &pair.mod_revision);
            self.field(&format!("{prefix}Version"), &pair.version);
            self.quoted_field(&format!("{prefix}Value"), &pair.value);
            return self.lease_field(&format!("{prefix}Lease"), pair.lease);
        }
        if !self.omits_keys {
            if self.is_hex { self.hex(&pair.key) } else { self.bytes(&[&pair.key]) }
        }
        if self.is_hex {
            return self.hex(&pair.value);
        }
        self.buffer.extend_from_slice(&pair.value);
        self.buffer.push(b'\n');
    }

    fn hex(&mut self, bytes: &[u8]) {
        for byte in bytes {
            let _ = write!(self.buffer, "\\x{byte:02x}");
        }
        self.buffer.push(b'\n');
    }

    /// Prints rows as a table, or in the simple format with commas.
    pub(super) fn rows(&mut self, titles: &[&str], rows: &[Vec<String>]) -> Result {
        if self.is_simple() {
            for row in rows {
                self.bytes(&[row.join(", ").as_bytes()]);
            }
            return self.flush();
        }
        let trimmed = |row: &Vec<String>| row.iter().map(|cell| cell.trim().to_owned()).collect();
        let rows: Vec<Vec<String>> = rows.iter().map(trimmed).collect();
        for line in table::framed(titles, &rows).split('\n') {
            self.line(&line);
        }
        self.flush()
    }
}
