//! The figures of one kind of work.

use crate::figures::{Figures, Unit};
use crate::process::Product;

/// Adds the figures of one product, with a common beginning of their titles.
pub(super) struct Results<'a> {
    pub(super) figures: &'a mut Figures,
    pub(super) product: Product,
    pub(super) title: String,
}

impl Results<'_> {
    pub(super) fn add(&mut self, name: &str, unit: Unit, value: f64) {
        self.figures.add(self.product, format!("{}: {name}", self.title), unit, value);
    }
}
