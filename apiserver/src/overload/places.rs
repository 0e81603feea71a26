//! Bounds the number of waiting requests, and with it their memory.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) const WAITING_MAX: usize = 2_000;
/// A user with at most this many waiting requests does not flood the server.
pub(super) const MODEST: usize = 32;

/// The waiting requests of a user share one `T`, which is forgotten when the last of them has left.
pub(super) struct Places<T> {
    free: Semaphore,
    by_user: Mutex<HashMap<String, Weak<T>>>,
}

pub(super) struct Place<'a, T> {
    user: Arc<T>,
    _permit: SemaphorePermit<'a>,
}

impl<T> Place<'_, T> {
    pub(super) fn of_user(&self) -> &T {
        &self.user
    }

    /// Returns how many places the user has, this one included.
    pub(super) fn taken_by_user(&self) -> usize {
        Arc::strong_count(&self.user)
    }
}

impl<T: Default> Places<T> {
    pub(super) fn new() -> Places<T> {
        Places { free: Semaphore::new(WAITING_MAX), by_user: Mutex::default() }
    }

    /// Returns `None` if there is no place. A flood gets half of those that others have left.
    pub(super) fn take(&self, user: &str) -> Option<Place<'_, T>> {
        let permit = self.free.try_acquire().ok()?;
        let place = Place { user: self.user(user), _permit: permit };
        (place.taken_by_user() <= self.free.available_permits().max(MODEST)).then_some(place)
    }

    fn user(&self, user: &str) -> Arc<T> {
        let mut by_user = self.by_user.lock();
        by_user.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            by_user.retain(|_, shared| shared.strong_count() > 0);
            let shared = Arc::default();
            by_user.insert(user.to_owned(), Arc::downgrade(&shared));
            shared
        })
    }
}
