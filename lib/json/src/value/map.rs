//! The members of an object.

mod entries;
mod iter;

use std::{fmt, sync::Arc};

use compact_str::CompactString;

use self::entries::Entries;
pub(crate) use self::entries::Pair;
pub use self::iter::{Iter, IterMut};
use super::Value;

/// The members of an object, in the order of their insertion. Equality ignores the order.
#[derive(Clone, Default)]
pub struct Map(Option<Arc<Entries>>);

impl Map {
    /// An empty map, which allocates nothing.
    #[inline]
    pub const fn new() -> Map {
        Map(None)
    }

    /// An empty map with room for some members.
    pub fn with_capacity(capacity: usize) -> Map {
        Map((capacity > 0).then(|| Arc::new(Entries::with_capacity(capacity))))
    }

    /// A map of these members. Gives them back if a name is repeated.
    pub(crate) fn from_distinct(pairs: Vec<Pair>) -> Result<Map, Vec<Pair>> {
        if pairs.is_empty() {
            return Ok(Map::new());
        }
        Entries::distinct(pairs).map(|entries| Map(Some(Arc::new(entries))))
    }

    #[inline]
    fn pairs(&self) -> &[Pair] {
        self.0.as_deref().map_or(&[], Entries::pairs)
    }

    /// The entries, copied first if a clone shares them.
    #[inline]
    fn entries_mut(&mut self) -> &mut Entries {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.0.as_ref()?.find(key)
    }

    /// Whether both are clones of one map, and unchanged. Then they are equal.
    #[inline]
    pub fn is_shared_with(&self, other: &Map) -> bool {
        matches!((&self.0, &other.0), (Some(own), Some(other)) if Arc::ptr_eq(own, other))
    }

    /// The number of members.
    #[inline]
    pub fn len(&self) -> usize {
        self.pairs().len()
    }

    /// Whether it has no members.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pairs().is_empty()
    }

    /// Whether it has a member.
    #[inline]
    pub fn contains_key(&self, key: &str) -> bool {
        self.position(key).is_some()
    }

    /// The value of a member.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let entries = self.0.as_ref()?;
        entries.find(key).map(|at| &entries.pairs()[at].1)
    }

    /// The value of a member.
    pub fn get_mut(&mut self, key: &str) -> Option<&mut Value> {
        let at = self.position(key)?;
        Some(&mut self.entries_mut().pairs_mut()[at].1)
    }

    /// Sets a member and returns its previous value. A new member comes last.
    pub fn insert(&mut self, key: impl Into<CompactString>, value: Value) -> Option<Value> {
        self.insert_owned(key.into(), value)
    }

    fn insert_owned(&mut self, key: CompactString, value: Value) -> Option<Value> {
        let entries = self.entries_mut();
        match entries.find(&key) {
            Some(at) => Some(std::mem::replace(&mut entries.pairs_mut()[at].1, value)),
            None => {
                entries.push(key, value);
                None
            }
        }
    }

    /// A member that may be missing.
    pub fn entry(&mut self, key: impl Into<CompactString>) -> Entry<'_> {
        Entry { map: self, key: key.into() }
    }

    /// Removes a member in constant time: the last one takes its place.
    pub fn remove(&mut self, key: &str) -> Option<Value> {
        let at = self.position(key)?;
        Some(self.entries_mut().swap_remove(at).1)
    }

    /// Removes a member and keeps the order of the others.
    pub fn shift_remove(&mut self, key: &str) -> Option<Value> {
        let at = self.position(key)?;
        Some(self.entries_mut().shift_remove(at).1)
    }

    /// Makes a member the first, if there is one of this name.
    pub fn move_to_front(&mut self, key: &str) {
        if let Some(at) = self.position(key).filter(|at| *at > 0) {
            self.entries_mut().rearrange(|pairs| pairs[..=at].rotate_right(1));
        }
    }

    /// Keeps the members for which a function, called in their order, returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&CompactString, &mut Value) -> bool) {
        if !self.is_empty() {
            self.entries_mut().rearrange(|pairs| pairs.retain_mut(|(key, value)| keep(key, value)));
        }
    }

    /// Sorts the members by name.
    pub fn sort_keys(&mut self) {
        // The first bytes decide most comparisons, without a call of `memcmp`.
        let order = |(a, _): &Pair, (b, _): &Pair| {
            let (a, b) = (a.as_bytes(), b.as_bytes());
            a.first().cmp(&b.first()).then_with(|| a.cmp(b))
        };
        if !self.pairs().is_sorted_by(|a, b| order(a, b).is_le()) {
            self.entries_mut().rearrange(|pairs| pairs.sort_unstable_by(order));
        }
    }

    pub fn clear(&mut self) {
        *self = Map::new();
    }
}

/// A member of a map that may be missing.
pub struct Entry<'a> {
    map: &'a mut Map,
    key: CompactString,
}

impl<'a> Entry<'a> {
    /// The member's value, which is inserted if it is missing.
    pub fn or_insert(self, value: Value) -> &'a mut Value {
        self.or_insert_with(|| value)
    }

    /// The member's value, which is made and inserted if it is missing.
    pub fn or_insert_with(self, make: impl FnOnce() -> Value) -> &'a mut Value {
        let entries = self.map.entries_mut();
        match entries.find(&self.key) {
            Some(at) => &mut entries.pairs_mut()[at].1,
            None => entries.push(self.key, make()),
        }
    }
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}
