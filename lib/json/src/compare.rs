//! Equality of maps, and of values with plain Rust values.

use compact_str::CompactString;

use crate::{Map, Value};

impl PartialEq for Map {
    fn eq(&self, other: &Map) -> bool {
        // Members are nearly always in the same order, which saves the search.
        let is_equal = |((key, value), (other_key, other_value)): (_, (_, &Value))| {
            let key: &CompactString = key;
            if key == other_key { value == other_value } else { other.get(key) == Some(value) }
        };
        self.is_shared_with(other)
            || (self.len() == other.len() && self.iter().zip(other).all(is_equal))
    }
}

impl Eq for Map {}

impl PartialEq<str> for Value {
    #[inline]
    fn eq(&self, other: &str) -> bool {
        self.as_str() == Some(other)
    }
}

impl PartialEq<Value> for str {
    #[inline]
    fn eq(&self, other: &Value) -> bool {
        other == self
    }
}

macro_rules! equal_to_strings {
    ($($other:ty),*) => {$(
        impl PartialEq<$other> for Value {
            #[inline]
            fn eq(&self, other: &$other) -> bool {
                self.as_str() == Some(other)
            }
        }
    )*};
}

equal_to_strings!(&str, String, CompactString);

macro_rules! equal_to_scalars {
    ($($read:ident: $($other:ty),*;)*) => {$($(
        impl PartialEq<$other> for Value {
            #[inline]
            fn eq(&self, other: &$other) -> bool {
                self.$read().is_some_and(|own| <$other>::try_from(own) == Ok(*other))
            }
        }

        impl PartialEq<$other> for &Value {
            #[inline]
            fn eq(&self, other: &$other) -> bool {
                **self == *other
            }
        }
    )*)*};
}

equal_to_scalars! {
    as_bool: bool;
    as_i64: i32, i64;
    as_u64: u16, u32, u64, usize;
    as_f64: f64;
}
