//! RocksDB options of the state.
//!
//! Current keys are looked up one by one for every request; the other spaces are scanned.

use kontiki_base::open_files;
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, Options};

use crate::{disk::database, memory, mvcc::Space};

/// Unflushed state of all column families together: what a restart replays.
const WRITE_BUFFERS_BYTES: usize = 24 << 20;
/// The numbers of level-0 tables at which a space is compacted, and at which writes are slowed down
/// and stopped: twice RocksDB's defaults, because tables are small.
const COMPACTION_TABLES: i32 = 8;
const SLOWDOWN_TABLES: i32 = 40;
const STOP_TABLES: i32 = 72;
/// How many times larger a level is than the one above. With RocksDB's default of 10, a large state
/// is rewritten more often, and in larger compactions.
const LEVEL_MULTIPLIER: f64 = 4.0;
/// The most that one compaction reads: RocksDB's default.
pub(super) const COMPACTION_BYTES_MAX: u64 = 25 * (64 << 20);
/// The process's open-file limit is divided by this to get the number of tables that stay open,
/// within bounds. Reopening a table reads its whole index and filter.
const OPEN_FILES_PARTS: usize = 25;
const OPEN_FILES_MIN: usize = 256;
const OPEN_FILES_MAX: usize = 4_096;
/// The size of the filter of the memtable of current keys, as a share of its limit of 64 MiB.
const MEMTABLE_FILTER_RATIO: f64 = 0.004;
/// The step by which a memtable grows: small, because several hardly grow.
const ARENA_BLOCK_BYTES: usize = 256 << 10;
/// Cache for table blocks, and for the indexes of all spaces except current keys.
const BLOCK_CACHE_BYTES: usize = 128 << 20;
/// The block size of the history. Versions of an object are nearly identical, but compress well
/// only within one block.
const HISTORY_BLOCK_BYTES: usize = 16 << 10;
/// Size of a part of an index that is cached on its own.
const METADATA_BLOCK_BYTES: usize = 4 << 10;
/// A table is compacted if it has `DELETIONS_MANY` deletions among this many consecutive keys.
const DELETIONS_WINDOW: usize = 32_768;
const DELETIONS_MANY: usize = 16_384;
const DELETIONS_RATIO: f64 = 0.5;
/// The history needs this many times more deletions, and its ratio is ignored. They come slowly and
/// are spread over all keys, so each flush with some of them would rewrite the whole history.
const HISTORY_DELETIONS_FACTOR: usize = 8;
/// The numbers of level-0 tables of changes at which writes are slowed down and stopped. All spaces
/// are flushed together, so small tables of changes pile up while larger spaces are compacted. Each
/// holds one range of revisions, so many of them do no harm.
const CHANGES_SLOWDOWN_TABLES: i32 = 200;
const CHANGES_STOP_TABLES: i32 = 400;

/// The cache that all spaces share.
pub(super) fn cache() -> Cache {
    // Without an estimated entry size, the table of the cache grows as needed.
    Cache::new_hyper_clock_cache(memory::buffer(BLOCK_CACHE_BYTES), 0)
}

pub(super) fn write_buffers_bytes() -> usize {
    memory::size(WRITE_BUFFERS_BYTES, WRITE_BUFFERS_BYTES / 8)
}

/// The options of the whole database. Compactions run with normal priority: if they starve,
/// memtables and level 0 fill up, and writes have to wait.
pub(super) fn database() -> Options {
    // A merge would preallocate as much as it reads, and so fill a disk that it is to free.
    let options = database::options().get_options_from_string("allow_fallocate=false");
    let mut options = options.expect("RocksDB has this option");
    options.set_atomic_flush(true);
    // One job flushes and two compact, so that a long compaction of one space does not delay the
    // others.
    options.set_max_background_jobs(memory::size(3, 2));
    options.set_db_write_buffer_size(write_buffers_bytes());
    let files = open_files::share(OPEN_FILES_PARTS, OPEN_FILES_MAX).max(OPEN_FILES_MIN);
    options.set_max_open_files(i32::try_from(files).expect("it is bounded"));
    options
}

pub(super) fn column(space: Space, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    if matches!(space, Space::Current | Space::Meta) {
        // Every request looks up keys here, often missing ones: indexes and filters stay in memory,
        // about four bytes a key.
        table.set_bloom_filter(10.0, false);
    } else {
        table.set_cache_index_and_filter_blocks(true);
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_metadata_block_size(METADATA_BLOCK_BYTES);
        table.set_pin_top_level_index_and_filter(true);
    }
    if space == Space::History {
        table.set_block_size(HISTORY_BLOCK_BYTES);
    }
    table.set_format_version(5);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    // Freshly flushed tables are soon compacted.
    options.set_min_level_to_compress(1);
    let (factor, ratio) = match space {
        Space::History => (HISTORY_DELETIONS_FACTOR, 0.0),
        _ => (1, DELETIONS_RATIO),
    };
    options.add_compact_on_deletion_collector_factory(
        factor * DELETIONS_WINDOW,
        factor * DELETIONS_MANY,
        ratio,
    );
    options.set_arena_block_size(memory::size(ARENA_BLOCK_BYTES, ARENA_BLOCK_BYTES / 8));
    options.set_max_bytes_for_level_multiplier(LEVEL_MULTIPLIER);
    options.set_level_zero_file_num_compaction_trigger(COMPACTION_TABLES);
    options.set_level_zero_slowdown_writes_trigger(SLOWDOWN_TABLES);
    options.set_level_zero_stop_writes_trigger(STOP_TABLES);
    if space == Space::Current {
        // Most keys that are looked up are not in the memtable, which a filter sees without a search.
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
        options.set_memtable_whole_key_filtering(true);
    }
    if space == Space::Changes {
        options.set_level_zero_slowdown_writes_trigger(CHANGES_SLOWDOWN_TABLES);
        options.set_level_zero_stop_writes_trigger(CHANGES_STOP_TABLES);
    }
    options
}
