//! Keys of the values that the log's database holds next to the entries.

use std::marker::PhantomData;

use serde::Serialize;

use super::disk::LogWrite;
use crate::codec;

/// The key of a value, with the type of that value. Keys of values that are not Raft's begin with
/// `own/`.
pub(crate) struct MetaKey<T> {
    name: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T> Clone for MetaKey<T> {
    fn clone(&self) -> MetaKey<T> {
        *self
    }
}

impl<T> Copy for MetaKey<T> {}

impl<T> MetaKey<T> {
    /// The key as it is on disk.
    pub(crate) const fn new(name: &'static str) -> MetaKey<T> {
        MetaKey { name, value: PhantomData }
    }

    pub(super) fn name(self) -> &'static str {
        self.name
    }
}

impl<T: Serialize> MetaKey<T> {
    /// The write that sets the value.
    pub(super) fn write(self, value: &T) -> LogWrite {
        LogWrite::Meta(self.name.to_owned(), codec::seal(value))
    }
}
