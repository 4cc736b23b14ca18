"""Measure a large generated site: its busiest hour on a slow disk, its reads, and its maintenance.

    python -m benchmarks.large_site make /var/tmp/site --users 40000 --messages 4000000
    python -m benchmarks.large_site day /var/tmp/site --cache lists --daily 100000
    python -m benchmarks.large_site reads /var/tmp/site --trace
    python -m benchmarks.large_site maintenance /var/tmp/site

Runs work on a temporary copy beside the site, which stays unchanged. Needs Linux with glibc, and the C compiler `cc`.
benchmarks/README.md explains the simulated disk and its limits.
"""

import argparse
import math
import resource
import signal
import sys
from collections.abc import Callable, Collection
from pathlib import Path

from benchmarks.large_site import day, maintenance, reads
from benchmarks.large_site.apps import OPERATIONS
from benchmarks.large_site.client import Rejected
from benchmarks.large_site.fill import OLD_SHARE
from benchmarks.large_site.folder import Site, make_site
from benchmarks.large_site.shape import Shape
from benchmarks.large_site.tasks import TASKS

MAKE = """Generate a site in a new folder.

Each user has 42 one-to-one chats and 8 groups. The messages have about 78 bytes, and cover the last year. The default
size takes a few minutes and 1 GB. To compare with an earlier commit, let that commit make the site, so that both can
open it:

    python -m benchmarks.large_site make /var/tmp/site --commit 2f414e1e

A site has the default number of slots of the commit that makes it. To compare each commit with its own default, make
two sites of the same size, and pass the earlier commit's site as --against-site.
"""
DAY = """Run the operations of the busiest hour on a slow disk, and measure reads and waits.

The mix is that of day_mix.py. Meanwhile a bystander, whose chat is in memory, sends 50 messages a second. In a cluster,
reads, waits and CPU time are those of the bystander's node. For example:

    python -m benchmarks.large_site day /var/tmp/site --cache cold --daily 40000 --against 2f414e1e
"""
READS = """Count the reads from disk that each operation causes when it runs alone.

    python -m benchmarks.large_site reads /var/tmp/site --only start,history --trace
"""
MAINTENANCE = """Measure the time and peak memory of an operator's tasks, and how long they make a bystander wait.

The tasks run one after the other on the first node. A task's prerequisites run too, such as the backup for a restore.
"Others" are the `wukong` command and the new node. The disk needs about three times the site's size. --cache,
--latency-ms and --iops apply only with --slow-disk. For example:

    python -m benchmarks.large_site maintenance /var/tmp/site --only restore,join --against c2842566
"""
CACHE = """what is in memory. cold (default): caches with a twentieth of the store's size. lists: also the rows of chats
and the newest files, as on a site whose users come daily. all: everything"""


def positive_int(text: str) -> int:
    if (number := int(text)) < 1:
        raise argparse.ArgumentTypeError(f"{text} is not positive")
    return number


def positive_ints(text: str) -> list[int]:
    return [positive_int(each) for each in text.split(",")]


def non_negative_float(text: str) -> float:
    if not 0 <= (number := float(text)) < math.inf:
        raise argparse.ArgumentTypeError(f"{text} is not a number from 0 on")
    return number


def add_only_option(parser: argparse.ArgumentParser, known: Collection[str]) -> None:
    def parse(text: str) -> list[str]:
        if unknown := [name for name in text.split(",") if name not in known]:
            raise argparse.ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(known)}")
        return text.split(",")

    parser.add_argument("--only", type=parse, default=list(known), help=f"separated by commas: {', '.join(known)}")


def add_site_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--against", metavar="COMMIT", help="also run the commit that has made the site, in turns")
    parser.add_argument("--against-site", type=Path, metavar="FOLDER", help="another site, for the commit of --against")
    parser.add_argument("--cache", choices=("cold", "lists", "all"), default="cold", help=CACHE)
    parser.add_argument("--latency-ms", type=non_negative_float, default=1.0, help="of each read and sync (1)")
    parser.add_argument("--iops", type=positive_int, default=3_000, help="the disk's requests per second (3000)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="each has a disk of its own (1)")
    parser.add_argument("--workers", type=int, choices=range(33), default=0, metavar="N", help="of each node (0)")


def add_slow_site_options(parser: argparse.ArgumentParser) -> None:
    add_site_options(parser)
    parser.set_defaults(slow_disk=True)
    parser.add_argument("--trace", action="store_true", help="name the code that reads, which costs some CPU time")
    parser.add_argument("--seed", type=int, default=1, help="for the choice of users and operations (1)")


def build_parser() -> argparse.ArgumentParser:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("python -m benchmarks.large_site", description=__doc__, formatter_class=formatter)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def add_command(
        name: str, text: str, run: Callable[[Site, argparse.Namespace], None] | None
    ) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=text.splitlines()[0], description=text, formatter_class=formatter)
        command.add_argument("site", type=Path, help="the site's folder")
        command.set_defaults(run=run)
        return command

    command = add_command("make", MAKE, None)
    command.add_argument("--users", type=positive_int, default=40_000, help="a multiple of 2000 (40000)")
    command.add_argument("--messages", type=positive_int, help="at least 25 for each user (100 for each user)")
    command.add_argument("--commit", help="an earlier commit whose code writes the data, for --against")

    command = add_command("day", DAY, day.run)
    add_slow_site_options(command)
    daily_help = "daily users (100000); several numbers, separated by commas, run one after the other on the same nodes"
    command.add_argument("--daily", type=positive_ints, default=[100_000], help=daily_help)
    command.add_argument("--seconds", type=positive_int, default=15, help="for each number of daily users (15)")
    command.add_argument("--rounds", type=positive_int, default=3, help="each starts new nodes (3)")
    command.add_argument("--beside", choices=("erase", "retention"), help="keep this task running meanwhile")

    command = add_command("reads", READS, reads.run)
    add_slow_site_options(command)
    add_only_option(command, OPERATIONS)

    command = add_command("maintenance", MAINTENANCE, maintenance.run)
    add_site_options(command)
    command.add_argument("--slow-disk", action="store_true", help="use simulated disks instead of the real disk")
    command.add_argument("--rounds", type=positive_int, help="each starts new nodes (1, or 3 with --against)")
    add_only_option(command, TASKS)
    return parser


def make(path: Path, options: argparse.Namespace) -> None:
    try:
        shape = Shape(options.users)
    except ValueError as error:
        raise SystemExit(f"--users {options.users}: {error}") from None
    messages_count = options.messages or 100 * options.users
    if messages_count < (fewest := math.ceil((shape.channels_count + 1) / OLD_SHARE)):
        raise SystemExit(f"--messages {messages_count}: every chat needs an old message, so specify at least {fewest}")
    make_site(path, shape, messages_count, options.commit)


def main() -> None:
    options = build_parser().parse_args()
    if sys.platform != "linux":
        raise SystemExit(f"this benchmark needs Linux for its simulated disk and for /proc, but runs on {sys.platform}")
    # As after Ctrl-C, the nodes must stop and the copies of the site must be deleted.
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    if options.run is None:
        make(options.site.resolve(), options)
        return
    site = Site(options.site.resolve())
    if options.against_site and not options.against:
        raise SystemExit("--against-site needs --against, which names the commit that runs on that site")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    try:
        options.run(site, options)
    except Rejected as error:
        raise SystemExit(f"the server has rejected an operation: {error}") from None


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        raise SystemExit("interrupted") from None
