//! A list that needs no allocation for one item. Most transactions have one operation and make one change.

pub(super) enum SmallList<T> {
    One(T),
    Other(Vec<T>),
}

impl<T> SmallList<T> {
    pub(super) fn new() -> Self {
        Self::Other(Vec::new())
    }

    pub(super) fn push(&mut self, item: T) {
        *self = match std::mem::replace(self, Self::new()) {
            Self::Other(items) if items.is_empty() => Self::One(item),
            Self::One(first) => Self::Other(vec![first, item]),
            Self::Other(mut items) => {
                items.push(item);
                Self::Other(items)
            }
        };
    }
}

impl<T> std::ops::Deref for SmallList<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Self::One(item) => std::slice::from_ref(item),
            Self::Other(items) => items,
        }
    }
}
