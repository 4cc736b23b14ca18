"""The options of RocksDB, for the store (rocks.py) and for table files that are written outside it."""

from rocksdict import BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Env, Options

from wukong.store.disk_usage import MAX_WRITE_BUFFER_BYTES

# RocksDB delays writes by sleeping inside `write`, on the event loop and with the GIL held. The distance from the first
# compaction to a slowdown is therefore wide (alert on level0_files), and a stop is far beyond: with 100 files of a
# write buffer each, the disk has been failing for minutes. Every file costs a missing key one more filter probe (about
# 0.1 µs).
LEVEL0_COMPACTION_FILES = 4
LEVEL0_SLOWDOWN_FILES = 40
LEVEL0_STOP_FILES = 100

# A look-up outside the cache reads a whole partition of a filter and of an index, so partitions must be small. But one
# must also hold several of the longest keys: with a partition for each, a compaction keeps them all in memory. So the
# limit in bytes is high, and the number of keys ends a partition. RocksDB gives a filter's partition this size less the
# deviation in percent, which leaves 8 KiB or 6,500 keys, and ends the index's partition with it. Smaller ones would
# need a larger top level, which has a key for each.
PARTITION_LIMIT_BYTES = 400 * 1024
SMALL_PARTITIONS = "{block_size_deviation=98;decouple_partitioned_filters=false}"
# Of rows before compression. Larger blocks compress better, but each read outside the cache unpacks a whole one.
_BLOCK_BYTES = 6 * 1024
# The default, 3, saves only 1 % more.
_ZSTD_LEVEL = 1
_INDEX_KEYS_PER_PREFIX = 16
_WRITE_BUFFERS = 4
# One thread for flushes and one for compactions, which runs at nice 19, so that it does not slow down the event loop.
_BACKGROUND_JOBS = 2

COMPACTION_BUFFERS = 16
"""A compaction writes up to this many write buffers before it deletes the old files."""


def make_options(
    block_cache_bytes: int, write_buffer_bytes: int, open_files_limit: int, partition_bytes: int = PARTITION_LIMIT_BYTES
) -> Options:
    table = BlockBasedOptions()
    table.set_block_cache(Cache(block_cache_bytes))
    # Keep indexes and filters in the cache, so that its limit covers them too, and pin those that every read needs.
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    # The top levels of a terabyte's files would fill the whole cache.
    table.set_pin_top_level_index_and_filter(False)
    table.set_block_size(_BLOCK_BYTES)
    table.set_bloom_filter(10, False)
    # Partition indexes and filters: the cache is divided into shards, and one larger than a shard is never kept, but
    # read and unpacked for every look-up (150 µs instead of 1, from about a million well compressed messages on).
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(True)
    table.set_metadata_block_size(partition_bytes)
    # Keys of one channel begin with its id, which an index stores only once for this many of them.
    table.set_index_block_restart_interval(_INDEX_KEYS_PER_PREFIX)

    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.set_block_based_table_factory(table)
    # New rows are rewritten several times, so only the last level, with nine tenths of the rows, gets the slower zstd.
    options.set_compression_type(DBCompressionType.lz4())
    options.set_bottommost_compression_type(DBCompressionType.zstd())
    options.set_bottommost_compression_options(-14, _ZSTD_LEVEL, 0, 0, True)  # the others are RocksDB's defaults
    # Until the store has set the size of partitions.
    options.set_disable_auto_compactions(True)
    options.set_level_compaction_dynamic_level_bytes(True)

    options.set_write_buffer_size(write_buffer_bytes)
    options.set_max_write_buffer_number(_WRITE_BUFFERS)
    options.set_max_bytes_for_level_base(LEVEL0_COMPACTION_FILES * write_buffer_bytes)
    options.set_target_file_size_base(2 * write_buffer_bytes)
    options.set_max_compaction_bytes(COMPACTION_BUFFERS * write_buffer_bytes)
    options.set_manifest_preallocation_size(min(4 << 20, write_buffer_bytes))
    # With a filter over the memtable, a missing key costs 0.2 µs instead of 1.8 µs. There is one writer at a time, so
    # the memtable need not support concurrent ones.
    options.set_memtable_prefix_bloom_ratio(0.02)
    options.set_memtable_whole_key_filtering(True)
    options.set_allow_concurrent_memtable_write(False)

    options.set_level_zero_file_num_compaction_trigger(LEVEL0_COMPACTION_FILES)
    options.set_level_zero_slowdown_writes_trigger(LEVEL0_SLOWDOWN_FILES)
    options.set_level_zero_stop_writes_trigger(LEVEL0_STOP_FILES)
    options.set_max_background_jobs(_BACKGROUND_JOBS)
    if write_buffer_bytes >= MAX_WRITE_BUFFER_BYTES:
        # Small buffers fill level 0 sooner, and on a small disk a late compaction would find no free space.
        background = Env()
        background.lower_thread_pool_cpu_priority()
        options.set_env(background)
    # Compactions write in small pieces, because the fdatasync of the Raft log would have to wait for one large burst.
    options.set_bytes_per_sync(1 << 20)

    options.set_max_open_files(open_files_limit)
    # Recover all writes up to the first incomplete record, as the interface promises after a power loss.
    options.set_wal_recovery_mode(DBRecoveryMode.point_in_time())

    # RocksDB's text log: four files of one megabyte, without periodic statistics.
    options.set_max_log_file_size(min(1 << 20, write_buffer_bytes))
    options.set_keep_log_file_num(4)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    return options
