//! Tables for people, and for the scripts that parse those of etcd's tool.
//!
//! `comfy-table` centres a heading one column further right than that tool does.

use std::fmt::Write as _;

/// Aligns the cells to the left, with two spaces between them. A cell of more than `width_max` characters does
/// not widen its column any further.
pub(super) fn plain<const COLUMNS: usize>(rows: &[[String; COLUMNS]], width_max: usize) -> String {
    let widths: [usize; COLUMNS] = std::array::from_fn(|column| width(rows, column).min(width_max));
    let mut text = String::new();
    for row in rows {
        let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        _ = writeln!(text, "{}", cells.join("  ").trim_end());
    }
    text
}

/// The table of etcd's tools, without a newline at its end.
pub(super) fn framed(titles: &[&str], rows: &[impl AsRef<[String]>]) -> String {
    let widths: Vec<usize> =
        titles.iter().enumerate().map(|(column, title)| width(rows, column).max(title.len())).collect();
    let bars: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
    let titles: Vec<_> =
        titles.iter().zip(&widths).map(|(title, width)| format!("{title:^width$}")).collect();

    let mut text = format!("┌{}┐\n│ {} │\n", bars.join("┬"), titles.join(" │ "));
    if !rows.is_empty() {
        _ = writeln!(text, "├{}┤", bars.join("┼"));
    }
    for row in rows {
        let cells = row.as_ref().iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}"));
        _ = writeln!(text, "│ {} │", cells.collect::<Vec<_>>().join(" │ "));
    }
    format!("{text}└{}┘", bars.join("┴"))
}

fn width(rows: &[impl AsRef<[String]>], column: usize) -> usize {
    rows.iter().map(|row| row.as_ref()[column].chars().count()).max().unwrap_or(0)
}
