//! Iterating over a map, and collecting one.

use std::{iter, slice, sync::Arc, vec};

use compact_str::CompactString;

use super::{Map, entries::Pair};
use crate::Value;

/// The members of a map.
#[derive(Clone, Default)]
pub struct Iter<'a>(slice::Iter<'a, Pair>);

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a CompactString, &'a Value);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(key, value)| (key, value))
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl ExactSizeIterator for Iter<'_> {}

/// The members of a map, whose values can be changed.
pub type IterMut<'a> =
    iter::Map<slice::IterMut<'a, Pair>, fn(&mut Pair) -> (&CompactString, &mut Value)>;

impl Map {
    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        Iter(self.pairs().iter())
    }

    pub fn iter_mut(&mut self) -> IterMut<'_> {
        let pairs = if self.is_empty() { &mut [] } else { self.entries_mut().pairs_mut() };
        pairs.iter_mut().map(|(key, value)| (key, value))
    }

    #[inline]
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &CompactString> + Clone {
        self.iter().map(|(key, _)| key)
    }

    #[inline]
    pub fn values(&self) -> impl ExactSizeIterator<Item = &Value> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl ExactSizeIterator<Item = &mut Value> {
        self.iter_mut().map(|(_, value)| value)
    }
}

impl<'a> IntoIterator for &'a Map {
    type Item = (&'a CompactString, &'a Value);
    type IntoIter = Iter<'a>;

    #[inline]
    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Map {
    type Item = (&'a CompactString, &'a mut Value);
    type IntoIter = IterMut<'a>;

    fn into_iter(self) -> IterMut<'a> {
        self.iter_mut()
    }
}

impl IntoIterator for Map {
    type Item = (CompactString, Value);
    type IntoIter = vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0
            .map(|entries| Arc::unwrap_or_clone(entries).into_pairs())
            .unwrap_or_default()
            .into_iter()
    }
}

impl<K: Into<CompactString>> Extend<(K, Value)> for Map {
    fn extend<I: IntoIterator<Item = (K, Value)>>(&mut self, members: I) {
        for (key, value) in members {
            self.insert(key, value);
        }
    }
}

impl<K: Into<CompactString>> FromIterator<(K, Value)> for Map {
    fn from_iter<I: IntoIterator<Item = (K, Value)>>(members: I) -> Map {
        let pairs = members.into_iter().map(|(key, value)| (key.into(), value)).collect();
        Map::from_distinct(pairs).unwrap_or_else(|pairs| {
            let mut map = Map::new();
            map.extend(pairs);
            map
        })
    }
}
