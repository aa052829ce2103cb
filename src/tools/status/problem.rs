//! A problem of a cluster, with its remedy.

use serde::{Serialize, Serializer};

pub(super) const COMPARE_SECRETS: &str =
    "Compare the column SECRET on both machines. Correct the file, and restart its daemon (tls.md).";

#[derive(PartialEq, Serialize)]
pub(super) struct Problem {
    pub(super) text: String,
    /// The steps, in the order in which to try them.
    #[serde(serialize_with = "as_one_text")]
    pub(super) remedy: Vec<String>,
}

impl Problem {
    pub(super) fn new(text: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { text: text.into(), remedy: vec![remedy.into()] }
    }
}

fn as_one_text<S: Serializer>(steps: &[String], out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&steps.join(" "))
}
