//! Access by object key to a destination's repositories, catalogs and backups.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use kontiki_repository::Objects;

use super::destination::Destination;

#[async_trait]
impl Objects for Destination {
    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        if let Some((folder, _)) = prefix.rsplit_once('/') {
            check(folder)?;
        }
        let found = match self {
            Destination::Directory(directory) => directory.keys(prefix.to_owned()).await,
            Destination::S3(bucket) => bucket.keys(prefix).await,
        };
        found.with_context(|| format!("cannot list {prefix}* in {self}"))
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        check(key)?;
        let found = match self {
            Destination::Directory(directory) => directory.get(key.to_owned(), range).await,
            Destination::S3(bucket) => bucket.get(key, range).await,
        };
        found.with_context(|| format!("cannot read {key} in {self}"))
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<()> {
        check(key)?;
        let written = match self {
            Destination::Directory(directory) => directory.put(key.to_owned(), bytes).await,
            Destination::S3(bucket) => bucket.put(key, bytes).await,
        };
        written.with_context(|| format!("cannot write {key} in {self}"))
    }

    async fn remove(&self, key: &str) -> Result<()> {
        check(key)?;
        let removed = match self {
            Destination::Directory(directory) => directory.remove(key.to_owned()).await,
            Destination::S3(bucket) => bucket.remove(key).await,
        };
        removed.with_context(|| format!("cannot delete {key} in {self}"))
    }
}

fn check(key: &str) -> Result<()> {
    let is_inside = key.split('/').all(|part| !matches!(part, "" | "." | ".."));
    ensure!(is_inside, "{key:?} is not a path inside the destination of backups");
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_config::backups::Location;

    use super::*;

    #[tokio::test]
    async fn a_directory_behaves_like_a_bucket() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("backups");
        let objects: &dyn Objects = &Destination::new(&Location::Directory(root.clone())).unwrap();
        assert!(objects.list("a/").await.unwrap().is_empty());
        let keys = ["a/b/c", "a/bc", "a/d", "e"];
        for key in keys {
            objects.put(key, "12345".into()).await.unwrap();
        }
        for (prefix, count) in [("", 4), ("a/", 3), ("a/b", 2), ("a/b/", 1), ("x", 0)] {
            let mut found = objects.list(prefix).await.unwrap();
            found.sort();
            assert_eq!(found, keys.map(|key| (key.to_owned(), 5_u64))[..count], "{prefix}");
        }
        for (range, expected) in
            [(None, "12345"), (Some(1..3), "23"), (Some(3..9), "45"), (Some(7..9), "")]
        {
            assert_eq!(objects.get("e", range).await.unwrap().unwrap(), expected);
        }
        for key in ["../x", "a/../../x", directory.path().join("x").to_str().unwrap()] {
            assert!(objects.put(key, Bytes::new()).await.is_err(), "{key}");
            assert!(objects.list(key).await.is_err(), "{key}");
        }
        for key in keys.into_iter().chain(["missing"]) {
            objects.remove(key).await.unwrap();
            assert!(objects.get(key, None).await.unwrap().is_none());
        }
        assert_eq!(std::fs::read_dir(root).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_removal_takes_no_folder_from_a_new_file() {
        let directory = tempfile::tempdir().unwrap();
        let objects = Destination::new(&Location::Directory(directory.path().into())).unwrap();
        for _ in 0..50 {
            let removals = async {
                for _ in 0..4 {
                    objects.remove("a/b/c/old").await?;
                }
                anyhow::Ok(())
            };
            tokio::try_join!(objects.put("a/b/c/new", "x".into()), removals).unwrap();
            objects.remove("a/b/c/new").await.unwrap();
        }
    }
}
