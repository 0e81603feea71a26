//! Reaching into a value by name, position or JSON pointer.

use std::ops;

use compact_str::CompactString;

use crate::{Map, Value};

/// The name of a member, or the position of an item.
pub trait Index {
    /// The member or item, if there is one.
    fn find<'a>(&self, within: &'a Value) -> Option<&'a Value>;

    /// The member or item, if there is one.
    fn find_mut<'a>(&self, within: &'a mut Value) -> Option<&'a mut Value>;

    /// The member or item to assign to. A missing member is inserted, and null becomes an object.
    ///
    /// # Panics
    /// If the value has another type, or the array is too short.
    fn place<'a>(&self, within: &'a mut Value) -> &'a mut Value;
}

impl Index for str {
    #[inline]
    fn find<'a>(&self, within: &'a Value) -> Option<&'a Value> {
        within.as_object()?.get(self)
    }

    #[inline]
    fn find_mut<'a>(&self, within: &'a mut Value) -> Option<&'a mut Value> {
        within.as_object_mut()?.get_mut(self)
    }

    fn place<'a>(&self, within: &'a mut Value) -> &'a mut Value {
        if within.is_null() {
            *within = Value::Object(Map::new());
        }
        match within {
            Value::Object(map) => map.entry(self).or_insert(Value::Null),
            _ => panic!("cannot set the member {self:?} of a value that is not an object"),
        }
    }
}

impl Index for usize {
    #[inline]
    fn find<'a>(&self, within: &'a Value) -> Option<&'a Value> {
        within.as_array()?.get(*self)
    }

    #[inline]
    fn find_mut<'a>(&self, within: &'a mut Value) -> Option<&'a mut Value> {
        within.as_array_mut()?.get_mut(*self)
    }

    fn place<'a>(&self, within: &'a mut Value) -> &'a mut Value {
        self.find_mut(within).unwrap_or_else(|| panic!("cannot set item {self}: there is none"))
    }
}

macro_rules! index_by_target {
    ($([$($generics:tt)*] $pointer:ty),*) => {$(
        impl<$($generics)*> Index for $pointer {
            #[inline]
            fn find<'a>(&self, within: &'a Value) -> Option<&'a Value> {
                Index::find(&**self, within)
            }

            #[inline]
            fn find_mut<'a>(&self, within: &'a mut Value) -> Option<&'a mut Value> {
                Index::find_mut(&**self, within)
            }

            #[inline]
            fn place<'a>(&self, within: &'a mut Value) -> &'a mut Value {
                Index::place(&**self, within)
            }
        }
    )*};
}

index_by_target!([] String, [] CompactString, [T: Index + ?Sized] &T);

/// What is missing reads as null.
impl<I: Index> ops::Index<I> for Value {
    type Output = Value;

    #[inline]
    fn index(&self, index: I) -> &Value {
        index.find(self).unwrap_or_default()
    }
}

impl<I: Index> ops::IndexMut<I> for Value {
    #[inline]
    fn index_mut(&mut self, index: I) -> &mut Value {
        index.place(self)
    }
}

/// What is missing reads as null.
impl<K: AsRef<str>> ops::Index<K> for Map {
    type Output = Value;

    fn index(&self, key: K) -> &Value {
        self.get(key.as_ref()).unwrap_or_default()
    }
}

impl Value {
    /// A member or item.
    #[inline]
    pub fn get(&self, index: impl Index) -> Option<&Value> {
        index.find(self)
    }

    /// A member or item.
    #[inline]
    pub fn get_mut(&mut self, index: impl Index) -> Option<&mut Value> {
        index.find_mut(self)
    }

    /// What a JSON pointer (RFC 6901) refers to.
    pub fn pointer(&self, pointer: &str) -> Option<&Value> {
        tokens(pointer)?.try_fold(self, |value, token| match value {
            Value::Array(items) => items.get(position(&token)?),
            other => other.get(token),
        })
    }

    /// What a JSON pointer (RFC 6901) refers to.
    pub fn pointer_mut(&mut self, pointer: &str) -> Option<&mut Value> {
        tokens(pointer)?.try_fold(self, |value, token| match value {
            Value::Array(items) => items.get_mut(position(&token)?),
            other => other.get_mut(token),
        })
    }
}

fn tokens(pointer: &str) -> Option<impl Iterator<Item = CompactString>> {
    let unescape = |token: &str| match token.contains('~') {
        true => token.replace("~1", "/").replace("~0", "~").into(),
        false => token.into(),
    };
    let mut tokens = pointer.split('/');
    (tokens.next() == Some("")).then(|| tokens.map(unescape))
}

/// A position has no sign and no leading zeros.
fn position(token: &str) -> Option<usize> {
    token.parse().ok().filter(|_| token == "0" || !token.starts_with(['0', '+']))
}
