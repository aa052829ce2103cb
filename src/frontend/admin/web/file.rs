//! A file of the page.

/// The path of the page itself.
pub(crate) const INDEX: &str = "/";

/// A file of the page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct File {
    /// The path in its URL.
    pub(crate) path: &'static str,
    pub(crate) content_type: &'static str,
    pub(crate) content: &'static [u8],
}
