//! Walks trees whose depth a pod decides.

use std::path::Path;

use walkdir::WalkDir;

/// No path of a deeper entry fits into `PATH_MAX`.
const DEPTH_MAX: usize = 2048;
/// Each open directory holds a descriptor and a buffer.
const OPEN_MAX: usize = 10;

/// Returns a walk whose descriptors and depth are bounded.
pub fn bounded(root: &Path) -> WalkDir {
    WalkDir::new(root).max_depth(DEPTH_MAX).max_open(OPEN_MAX)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, Mode, OFlags, mkdirat, openat};

    use super::*;

    #[test]
    fn a_deep_tree_is_walked_with_few_descriptors_and_not_to_its_end() {
        let root = tempfile::tempdir().unwrap();
        let mut parent = openat(CWD, root.path(), OFlags::DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..DEPTH_MAX + 10 {
            mkdirat(&parent, "d", Mode::RWXU).unwrap();
            parent = openat(&parent, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
        }
        let open_in_tree = || {
            let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            let targets = descriptors.filter_map(|open| std::fs::read_link(open.path()).ok());
            targets.filter(|target| target.starts_with(root.path())).count()
        };
        let mut deepest = 0;
        for entry in bounded(root.path()).into_iter().flatten() {
            deepest = entry.depth();
            if deepest == 100 {
                assert!(open_in_tree() <= OPEN_MAX, "{} descriptors", open_in_tree());
            }
        }
        assert!((100..=DEPTH_MAX).contains(&deepest), "{deepest} levels");
    }
}
