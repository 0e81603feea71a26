//! Shares equal parts of cached objects.
//!
//! Pods of one workload have the same labels, tolerations and images, and they arrive together: they
//! are created together and listed by name. So a few recent values find most repetitions.

use std::sync::Arc;

use parking_lot::Mutex;

/// Distinct values that are remembered.
const VALUES_MAX: usize = 16;

/// The most recently used values, the latest first.
pub struct Interner<T>(Mutex<Vec<Arc<T>>>);

impl<T> Default for Interner<T> {
    fn default() -> Interner<T> {
        Interner::new()
    }
}

impl<T> Interner<T> {
    pub const fn new() -> Interner<T> {
        Interner(Mutex::new(Vec::new()))
    }
}

impl<T: Clone + Default + PartialEq> Interner<T> {
    /// A copy of a value, which is shared if it was seen recently. A missing value is the default.
    pub fn intern(&self, value: Option<&T>) -> Arc<T> {
        let default = T::default();
        let value = value.unwrap_or(&default);
        let mut recent = self.0.lock();
        if let Some(at) = recent.iter().position(|known| **known == *value) {
            recent[..=at].rotate_right(1);
        } else {
            recent.truncate(VALUES_MAX - 1);
            recent.insert(0, Arc::new(value.clone()));
        }
        recent[0].clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_in_use_stay_shared_and_others_are_released() {
        let interner = Interner::new();
        let (used, unused) = (interner.intern(None), interner.intern(Some(&1)));
        for other in 2..2 + VALUES_MAX {
            assert_eq!(*interner.intern(Some(&other)), other);
            assert!(Arc::ptr_eq(&interner.intern(Some(&0)), &used));
        }
        assert_eq!(Arc::strong_count(&unused), 1);
    }
}
