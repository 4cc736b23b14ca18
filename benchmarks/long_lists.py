"""What the JavaScript client waits for with many chats, and what opening a large group costs. It needs Node 20.10.

    python -m benchmarks.long_lists

A user whose chats all have an unread message logs in over the connection, with the server's default limits: once with
the default list, and once with the whole one. From the login on, ten of the other users write each second. Then users
open a large and a small group in turns. The targets are for 10,000 chats and members on a quiet machine.
"""

import argparse
import json
import os
import subprocess
from pathlib import Path

from benchmarks.servers import ROOT, SERVE, Server, serving

SECRET = "a secret that signs the tokens of the benchmark"
CONFIG = f'tokenAuthOn: true\nwukong: {{tokenSecret: "{SECRET}", userCalls: [read, write]}}\n'


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--chats", type=int, default=10_000, help="of the user")
    parser.add_argument("--members", type=int, default=10_000, help="of the large group")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--seconds", type=float, default=3, help="of rest before a login, and of messages after its list"
    )
    options = parser.parse_args()
    with serving(Server("this", SERVE, ROOT), 1, CONFIG) as nodes:
        print(f"load of the machine before: {os.getloadavg()[0]:.1f}", flush=True)
        settings = json.dumps({**vars(options), "url": nodes.urls[0], "secret": SECRET})
        script = Path(__file__).with_suffix(".mjs")
        subprocess.run(["node", "--experimental-websocket", "--no-warnings", script, settings], check=True)


if __name__ == "__main__":
    main()
