//! Writes a bbolt database from sorted keys, page by page.
//!
//! ```text
//! page     id u64 | kind u16 | count u16 | further pages u32 | elements | their keys and values
//! leaf     flags u32 | offset of the key u32 | key length u32 | value length u32
//! branch   offset of the key u32 | key length u32 | page u64
//! ```
//!
//! Pages 0 and 1 are meta pages, page 2 is the empty list of free pages, and the others form one
//! tree for each bucket and one that names the buckets. Offsets count from their element. Numbers
//! are in the machine's order, which is little-endian wherever Kontiki runs.

use std::io::{self, Seek, Write};

const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;
const FREE_LIST_PAGE: u64 = 2;
/// The flag of a leaf element whose value is a bucket.
const BUCKET: u32 = 1;
const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
/// The children of a full branch. With etcd's keys they fill most of a page.
const CHILDREN: usize = 100;
/// bbolt panics when it rebalances a branch with fewer children.
const CHILDREN_MIN: usize = 2;

pub(super) struct Database<W> {
    out: W,
    next_page: u64,
    /// The root page of each finished bucket.
    buckets: Vec<(&'static str, u64)>,
    /// The keys and values of the current bucket that are on no page yet.
    leaf: Vec<(Vec<u8>, Vec<u8>)>,
    /// For each level above the leaves, the first key and the id of each page that has no parent yet.
    levels: Vec<Vec<(Vec<u8>, u64)>>,
}

impl<W: Write + Seek> Database<W> {
    pub(super) fn new(mut out: W) -> io::Result<Database<W>> {
        out.write_all(&[0; 2 * PAGE_BYTES])?;
        let mut database = Database {
            out,
            next_page: FREE_LIST_PAGE,
            buckets: Vec::new(),
            leaf: Vec::new(),
            levels: Vec::new(),
        };
        database.write_page(FREE_LIST, 0, &[])?;
        Ok(database)
    }

    /// Adds a key to the current bucket. It must be above all earlier ones.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        let size = |key: &[u8], value: &[u8]| ELEMENT_BYTES + key.len() + value.len();
        let used: usize = self.leaf.iter().map(|(key, value)| size(key, value)).sum();
        if !self.leaf.is_empty() && HEADER_BYTES + used + size(&key, &value) > PAGE_BYTES {
            self.write_leaf(0)?;
        }
        self.leaf.push((key, value));
        Ok(())
    }

    /// Makes a bucket of the keys since the last one.
    pub(super) fn end_bucket(&mut self, name: &'static str) -> io::Result<()> {
        self.write_leaf(0)?;
        let root = self.root()?;
        self.buckets.push((name, root));
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.buckets.sort_unstable();
        let element = |(name, root): &(&str, u64)| (name.as_bytes().to_vec(), bucket(*root));
        self.leaf = self.buckets.iter().map(element).collect();
        self.write_leaf(BUCKET)?;
        let root = self.root()?;
        let pages = self.next_page;
        self.out.rewind()?;
        self.next_page = 0;
        for transaction in 0..2 {
            let mut meta = [MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).concat();
            meta.extend(bucket(root));
            meta.extend([FREE_LIST_PAGE, pages, transaction].map(u64::to_le_bytes).concat());
            meta.extend(fnv1a(&meta).to_le_bytes());
            self.write_page(META, 0, &meta)?;
        }
        Ok(self.out)
    }

    /// Writes the branches that are still open, and returns the page above all others.
    fn root(&mut self) -> io::Result<u64> {
        let mut level = 0;
        while level + 1 < self.levels.len() || self.levels[level].len() > 1 {
            self.write_branch(level, self.levels[level].len())?;
            level += 1;
        }
        let (_, root) = self.levels[level][0];
        self.levels.clear();
        Ok(root)
    }

    fn write_leaf(&mut self, flags: u32) -> io::Result<()> {
        let entries = std::mem::take(&mut self.leaf);
        let mut elements = Vec::new();
        let mut contents = Vec::new();
        for (key, value) in &entries {
            let offset = entries.len() * ELEMENT_BYTES - elements.len() + contents.len();
            elements.extend(flags.to_le_bytes());
            for number in [offset, key.len(), value.len()] {
                elements.extend(u32::try_from(number).map_err(io::Error::other)?.to_le_bytes());
            }
            contents.extend_from_slice(key);
            contents.extend_from_slice(value);
        }
        let page = self.write_page(LEAF, entries.len(), &[elements, contents].concat())?;
        let first = entries.into_iter().next().map(|(key, _)| key);
        self.add_child(0, first.unwrap_or_default(), page)
    }

    fn add_child(&mut self, level: usize, key: Vec<u8>, page: u64) -> io::Result<()> {
        if level == self.levels.len() {
            self.levels.push(Vec::new());
        }
        self.levels[level].push((key, page));
        // Some children are held back, so that the last branch has enough.
        if self.levels[level].len() == CHILDREN + CHILDREN_MIN {
            self.write_branch(level, CHILDREN)?;
        }
        Ok(())
    }

    fn write_branch(&mut self, level: usize, count: usize) -> io::Result<()> {
        let mut children: Vec<_> = self.levels[level].drain(..count).collect();
        let mut elements = Vec::new();
        let mut keys = Vec::new();
        for (key, page) in &children {
            let offset = count * ELEMENT_BYTES - elements.len() + keys.len();
            elements.extend([offset as u32, key.len() as u32].map(u32::to_le_bytes).concat());
            elements.extend(page.to_le_bytes());
            keys.extend_from_slice(key);
        }
        let page = self.write_page(BRANCH, count, &[elements, keys].concat())?;
        self.add_child(level + 1, children.swap_remove(0).0, page)
    }

    /// Writes a page, and as many further ones as its body needs. Returns the id of the first.
    fn write_page(&mut self, kind: u16, count: usize, body: &[u8]) -> io::Result<u64> {
        let id = self.next_page;
        let pages = (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES);
        let mut bytes = Vec::with_capacity(pages * PAGE_BYTES);
        bytes.extend(id.to_le_bytes());
        bytes.extend([kind, count as u16].map(u16::to_le_bytes).concat());
        bytes.extend((pages as u32 - 1).to_le_bytes());
        bytes.extend_from_slice(body);
        bytes.resize(pages * PAGE_BYTES, 0);
        self.out.write_all(&bytes)?;
        self.next_page += pages as u64;
        Ok(id)
    }
}

/// Returns the header of a bucket: its root page, and a sequence number that etcd does not use.
fn bucket(root: u64) -> Vec<u8> {
    [root, 0].map(u64::to_le_bytes).concat()
}

fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_page_has_one_parent_and_each_branch_enough_children() {
        for leaves in [1, 2, 100, 101, 102, 103, 201, 10_102] {
            let mut database = Database::new(io::Cursor::new(Vec::new())).unwrap();
            for number in 0..leaves {
                database.put(u32::to_be_bytes(number).into(), vec![0; 2100]).unwrap();
            }
            database.end_bucket("key").unwrap();
            let file = database.finish().unwrap().into_inner();
            let field = |page: &[u8], at: usize| u16::from_le_bytes([page[at], page[at + 1]]);
            let branches = file.chunks(PAGE_BYTES).filter(|page| field(page, 8) == BRANCH);
            let children: Vec<usize> = branches.map(|page| field(page, 10).into()).collect();
            assert!(children.iter().all(|count| *count >= CHILDREN_MIN), "{leaves}: {children:?}");
            assert_eq!(children.iter().sum::<usize>() + 1, leaves as usize + children.len());
        }
    }
}
