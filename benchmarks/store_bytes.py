"""Bytes of the store: on disk for a message after compaction, and read for a look-up outside the block cache.

    python -m benchmarks.store_bytes --against a005d1ae

Chats have two users and 100 messages, and all ids have 32 random hexadecimal digits. The texts are pieces of this
manual's prose, half of the chats in English and half in Chinese. The figures don't depend on the machine. Needs Linux.
"""

import argparse
import itertools
import json
import random
import re
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from benchmarks import stored_chats
from benchmarks.figures import format_figures, format_names
from benchmarks.stored_chats import CHAT_MESSAGES_COUNT, ROOT, channel_of, prefix_of
from wukong.channel.messages.idempotency import idempotency_key
from wukong.channel.schema.row_keys import MESSAGE, channel_part, seq_part
from wukong.store.generations import META_PREFIX
from wukong.store.rocks import RocksStore

CHATS_BY_PAYLOAD_BYTES = {78: 4_000, 256: 2_000, 1_024: 1_000}
"""Enough to fill about one file, because the top level of an index grows with its file."""
LOOK_UPS_COUNT = 500
_PAYLOAD = b'{"type":1,"content":"%s"}'


def read_prose(folder: Path, pattern: str, separator: str) -> bytes:
    pages = (re.sub(r"(?s)```.*?```", "", page.read_text()) for page in sorted(folder.glob("*.md")))
    return separator.join(dict.fromkeys(found for page in pages for found in re.findall(pattern, page))).encode()


def payloads(mean_bytes: int) -> Iterator[bytes]:
    english = read_prose(ROOT / "docs", r"[A-Z][A-Za-z0-9,' ]{20,}[.?]", " ")
    chinese = read_prose(ROOT / "docs/zh", r"[\u4e00-\u9fff][\u4e00-\u9fff\u3001\u3002\uff0c]{5,}", "")
    rng, text_bytes = random.Random(2), mean_bytes - len(_PAYLOAD % b"")
    for prose in itertools.cycle((english, chinese)):
        for _ in range(CHAT_MESSAGES_COUNT):
            size = round(text_bytes * rng.uniform(0.2, 1.8))
            start = rng.randrange(len(prose) - size)
            yield _PAYLOAD % prose[start : start + size].decode(errors="ignore").encode()


def bytes_per_look_up(store: RocksStore, keys: list[bytes]) -> float:
    def read_bytes() -> int:
        return int(Path("/proc/thread-self/io").read_text().split()[1])

    before = read_bytes()
    for key in keys:
        store.get(key)
    return (read_bytes() - before) / len(keys)


def measure(path: Path, payload_bytes: int, chats_count: int) -> dict[str, float]:
    with closing(stored_chats.open_for_filling(path)) as store:
        stored_chats.write_chats(store, chats_count, payloads(payload_bytes).__next__)
        store.compact(b"", META_PREFIX)
    chats = [(prefix_of(each), channel_part(each)) for each in map(channel_of, range(min(LOOK_UPS_COUNT, chats_count)))]
    absent = [prefix + idempotency_key(part, False, "8" * 32, "ann") for prefix, part in chats]
    found = [prefix + MESSAGE + part + seq_part(50) for prefix, part in chats]
    with closing(RocksStore(path, block_cache_bytes=1)) as store:
        text = store._db.property_value("rocksdb.aggregated-table-properties") or ""
        sizes = {name: int(size) for name, size in re.findall(r"(filter|index) block size[^;]*=(\d+);", text)}
        count = chats_count * CHAT_MESSAGES_COUNT
        return {
            "on disk for a message": store.stats()["sst_bytes"] / count,
            "  of that, filters": sizes["filter"] / count,
            "  indexes, unpacked": sizes["index"] / count,
            "read for an absent key": bytes_per_look_up(store, absent),
            "read for a message": bytes_per_look_up(store, found),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", help="an earlier commit of this repository")
    parser.add_argument("--chats", type=int, help="in each store; by default enough to fill a file")
    parser.add_argument("--once", type=int, nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.once:
        with tempfile.TemporaryDirectory(prefix="wukong-bytes-") as folder:
            print(json.dumps(measure(Path(folder), *options.once)))
        return
    # Imported here, because it needs the package of this checkout.
    from benchmarks.servers import compared_servers

    with compared_servers(options.against) as servers:
        for payload_bytes, chats_count in CHATS_BY_PAYLOAD_BYTES.items():
            sizes = (payload_bytes, options.chats or chats_count)
            runs = [stored_chats.run_in_tree(server.cwd, __file__, "--once", *sizes) for server in servers]
            print(f"{f'payloads of {payload_bytes} bytes':28}{format_names([server.name for server in servers])}")
            for name in runs[0]:
                print(f"  {name:26}{format_figures([run[name] for run in runs], 1)}", flush=True)


if __name__ == "__main__":
    main()
