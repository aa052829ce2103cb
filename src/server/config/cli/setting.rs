//! A setting of the command line, the environment or a configuration file.

use super::draft::Draft;
use super::table::{Effect, Flag};
use crate::text::comment::refuse_comment;
use std::fmt;
use std::path::PathBuf;

/// A value for a flag.
pub(super) struct Setting {
    pub(super) flag: &'static Flag,
    pub(super) source: Source,
    /// Empty values count as not set.
    pub(super) value: String,
}

/// The origin of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The name of the flag on the command line, which can be an old name.
    Flag(String),
    Variable(String),
    File {
        path: PathBuf,
        line: usize,
    },
}

impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(out, "-{name}"),
            Self::Variable(name) => out.write_str(name),
            Self::File { path, line } => write!(out, "{}:{line}", path.display()),
        }
    }
}

impl Setting {
    /// Applies the setting to the draft.
    pub(super) fn apply(&self, draft: &mut Draft) -> Result<(), String> {
        let (flag, value) = (self.flag, self.value.as_str());
        let invalid = |reason: String| format!("invalid value {value:?} for {}: {reason}", self.described());
        let is_used = matches!(flag.effect, Effect::Text(_));
        if is_used && flag.is_number() && is_ambiguous(value) {
            return Err(invalid("it is ambiguous, so write it without a leading 0 or a point".to_owned()));
        }
        // The error does not show the value, which may have a token.
        if is_used && matches!(self.source, Source::Variable(_)) && flag.name != "discovery-password" {
            refuse_comment(value)
                .map_err(|reason| format!("invalid value for {}: {reason}", self.described()))?;
        }
        match flag.effect {
            Effect::Text(_) if value.contains(char::REPLACEMENT_CHARACTER) => {
                return Err(format!("the value of {} must be UTF-8", self.described()));
            }
            Effect::Text(set) => set(draft, value).map_err(invalid)?,
            Effect::Switch(set) => set(draft, boolean(value).map_err(invalid)?).map_err(invalid)?,
            Effect::Rejected(remedy) => {
                let text = format!("{} is not supported: {remedy}", self.described());
                draft.warnings.push(text.clone());
                draft.unsupported_discovery = Some(text);
            }
            Effect::Ignored(why) => {
                let remedy = if why.starts_with("use ") { "" } else { "; remove it" };
                let warning = format!("{} has no effect: {why}{remedy}", self.described());
                draft.warnings.push(warning);
            }
        }
        Ok(())
    }

    /// The origin, with the name of the setting.
    pub(super) fn described(&self) -> String {
        match &self.source {
            Source::File { .. } => format!("{} in {}", self.flag.name, self.source),
            source => source.to_string(),
        }
    }
}

/// `010` is octal for etcd, and `10.000` is ten thousand for many people.
fn is_ambiguous(number: &str) -> bool {
    matches!(number.as_bytes(), [b'0', b'0'..=b'9', ..] | [.., b'.', b'0', b'0', b'0'])
}

/// Accepts the same spellings as the flag package of Go.
pub(super) fn boolean(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("it must be true or false".to_owned()),
    }
}

/// Returns `, did you mean ...?` if there is a similar name.
pub(crate) fn suggestion<'a>(word: &str, dash: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let similar = known.into_iter().filter(|name| word.len() <= 2 * name.len());
    let nearest = similar.map(|name| (strsim::levenshtein(word, name), name)).min();
    match nearest {
        Some((distance, name)) if distance <= 1 + word.len() / 4 => format!(", did you mean {dash}{name}?"),
        _ => String::new(),
    }
}
