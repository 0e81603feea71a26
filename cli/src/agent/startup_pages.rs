//! Unmaps the pages of the binary that an agent needs only to start.
//!
//! Relocations, RocksDB's static initialisers, the parser of the settings and the built-in images are
//! read once. While they are mapped they count as the process's memory, and the kernel prefers to keep them.
//! Pages that are still needed come back from the page cache.

use std::{fs, io, ops::Range, time::Duration};

use kontiki_base::tasks::{TaskKind, Tasks};

/// By then an agent has usually started containerd and found its pods.
const STARTED_AFTER: Duration = Duration::from_secs(15);

/// Unmaps them once, when the agent has started.
pub(super) fn unmap_later(tasks: &Tasks) {
    let later = tasks.shutdown().run_until_cancelled_owned(tokio::time::sleep(STARTED_AFTER));
    tasks.spawn_infallible(TaskKind::logged("start-up pages"), async {
        if let Some(Err(error)) = later.await.map(|()| unmap()) {
            tracing::debug!("cannot unmap the pages of the start: {error}");
        }
    });
}

#[expect(unsafe_code, reason = "madvise can discard data, but not in these mappings")]
fn unmap() -> io::Result<()> {
    for range in unchanged_files(&fs::read_to_string("/proc/self/smaps")?) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: it cannot be written and has no page that differs from its file, so it reads the same
        // afterwards. The binary and its libraries are never unloaded.
        if unsafe { libc::madvise(start, range.len(), libc::MADV_DONTNEED) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// The read-only mappings of files without changed pages. Relocated data is read-only too, but changed.
fn unchanged_files(smaps: &str) -> Vec<Range<usize>> {
    let (mut found, mut mapping) = (Vec::new(), None);
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [range, "r--p" | "r-xp", _, _, inode, ..] if inode != "0" => mapping = addresses(range),
            ["Anonymous:" | "Swap:", size, _] if size != "0" => mapping = None,
            ["VmFlags:", ..] => found.extend(mapping.take()),
            _ => {}
        }
    }
    found
}

fn addresses(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_that_equal_their_file_are_unmapped() {
        let mappings = [
            ("10-20 r--p 0 fe:00 7 /kontiki", 0, 0),
            ("20-30 r-xp 0 fe:00 7 /kontiki (deleted)", 0, 0),
            ("30-40 r--p 0 fe:00 7 /kontiki", 4, 0),
            ("40-50 r--p 0 fe:00 8 /libc", 0, 4),
            ("50-60 rw-p 0 fe:00 7 /kontiki", 0, 0),
            ("60-70 r-xp 0 00:00 0 [vdso]", 0, 0),
        ];
        let smaps = mappings.map(|(head, anonymous, swap)| {
            format!("{head}\nAnonymous: {anonymous} kB\nSwap: {swap} kB\nVmFlags: rd mr mw me\n")
        });
        assert_eq!(unchanged_files(&smaps.concat()), [0x10..0x20, 0x20..0x30]);
        assert!(!unchanged_files(&fs::read_to_string("/proc/self/smaps").unwrap()).is_empty());
        unmap().unwrap();
    }
}
