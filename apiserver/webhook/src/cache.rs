//! A bounded cache of answers.

use std::{collections::HashMap, mem, time::Duration};

use kontiki_base::digest::sha256;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Values that expire. Keys are kept as digests, because they may be secret or large. When the cache
/// is full, the older half is dropped.
pub struct TtlCache<V> {
    generation_max: usize,
    /// The young generation and the old one.
    generations: Mutex<[Generation<V>; 2]>,
}

type Generation<V> = HashMap<[u8; 32], Entry<V>>;

struct Entry<V> {
    value: V,
    since: Instant,
    ttl: Duration,
}

impl<V: Clone> TtlCache<V> {
    pub fn new(entries_max: usize) -> TtlCache<V> {
        TtlCache { generation_max: entries_max / 2, generations: Mutex::default() }
    }

    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<V> {
        let key = sha256(key);
        let generations = self.generations.lock();
        let entry = generations.iter().find_map(|generation| generation.get(&key))?;
        (entry.since.elapsed() < entry.ttl).then(|| entry.value.clone())
    }

    /// Keeps a value, unless `ttl` is zero.
    pub fn insert(&self, key: impl AsRef<[u8]>, value: V, ttl: Duration) {
        if ttl.is_zero() {
            return;
        }
        let key = sha256(key);
        let [young, old] = &mut *self.generations.lock();
        if young.len() >= self.generation_max {
            *old = mem::take(young);
        }
        young.insert(key, Entry { value, since: Instant::now(), ttl });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_expire_and_the_oldest_make_room() {
        let cache = TtlCache::new(4);
        for key in 1..=6 {
            cache.insert([key], key, Duration::from_secs(key.into()));
        }
        cache.insert([7], 7, Duration::ZERO);
        let kept = || (1..=7).filter_map(|key| cache.get([key])).collect::<Vec<u8>>();
        assert_eq!(kept(), [3, 4, 5, 6]);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(kept(), [6]);
    }
}
