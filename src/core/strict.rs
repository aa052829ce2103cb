//! Arithmetic that panics at an overflow, whatever the Cargo profile of the program is.
//!
//! It is for indexes, revisions and sizes that are stored, or that decide the result of a command. The
//! panic stops the member before it writes a wrong number.

/// Like `strict_add` and `strict_sub`, which need Rust 1.91.
pub trait Strict {
    /// Returns the sum.
    #[must_use]
    fn plus(self, other: Self) -> Self;
    /// Returns the difference.
    #[must_use]
    fn minus(self, other: Self) -> Self;
}

macro_rules! strict {
    ($($number:ty),*) => {$(
        impl Strict for $number {
            #[inline]
            #[track_caller]
            fn plus(self, other: Self) -> Self {
                self.checked_add(other).expect("the sum does not overflow")
            }

            #[inline]
            #[track_caller]
            fn minus(self, other: Self) -> Self {
                self.checked_sub(other).expect("the difference does not overflow")
            }
        }
    )*};
}

strict!(i64, u64, usize);
