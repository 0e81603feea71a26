//! Values that did not change are accepted although a rule is not fulfilled.

use std::cell::OnceCell;

use kontiki_json::Value;

use crate::unchanged::Old;

/// A value and the stored one that it replaces. They are compared at most once.
pub(super) struct Pair<'a> {
    new: &'a Value,
    old: Old<'a>,
    is_equal: OnceCell<bool>,
}

impl<'a> Pair<'a> {
    pub(super) fn new(new: &'a Value, old: Old<'a>) -> Pair<'a> {
        Pair { new, old, is_equal: OnceCell::new() }
    }

    fn is_equal(&self) -> bool {
        *self.is_equal.get_or_init(|| self.old.is_equal(self.new))
    }
}

/// What is known of the stored value at one place.
#[derive(Clone, Copy, Default)]
pub(super) struct Ratchet<'a> {
    /// The value and its stored one, if that can be told.
    current: Option<&'a Pair<'a>>,
    /// The nearest value around it that has a stored one.
    parent: Option<&'a Pair<'a>>,
}

impl<'a> Ratchet<'a> {
    pub(super) fn root(pair: &'a Pair<'a>) -> Ratchet<'a> {
        Ratchet { current: Some(pair), parent: None }
    }

    /// For a field or an entry of an object.
    pub(super) fn field(self, name: &str, pair: Option<&'a Pair<'a>>) -> Ratchet<'a> {
        // Both objects have the version of the request, so a change of it is not visible.
        if self.parent.is_none() && matches!(name, "apiVersion" | "kind") {
            return Ratchet::default();
        }
        self.inner(pair)
    }

    /// For a value in this one.
    pub(super) fn inner(self, pair: Option<&'a Pair<'a>>) -> Ratchet<'a> {
        match self.current {
            Some(current) => Ratchet { current: pair, parent: Some(current) },
            None => self,
        }
    }

    /// For `allOf`, whose rules are accepted only if the value around them did not change.
    pub(super) fn alternative(self) -> Ratchet<'a> {
        Ratchet { current: None, parent: self.parent }
    }

    pub(super) fn is_unchanged(self) -> bool {
        self.current.or(self.parent).is_some_and(Pair::is_equal)
    }
}
