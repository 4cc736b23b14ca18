"""How soon the JavaScript client shows a user's chats on a slow network. It needs Node 20.10.

    python -m benchmarks.slow_link

The client starts twice through a proxy, with the same storage. Between the starts, five chats get a message. The proxy
adds the round trip of TCP's handshake, but not those of TLS. The targets are for the default options.
"""

import argparse
import json
import subprocess
from pathlib import Path

from benchmarks.long_lists import CONFIG, SECRET
from benchmarks.servers import ROOT, SERVE, Server, serving


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--chats", type=int, default=200, help="of the user, from 5 to 1000")
    parser.add_argument("--kbits", type=float, default=64, help="per second, in each direction")
    parser.add_argument("--delay-ms", type=float, default=400, help="in each direction")
    options = parser.parse_args()
    with serving(Server("this", SERVE, ROOT), 1, CONFIG) as nodes:
        settings = json.dumps({**vars(options), "url": nodes.urls[0], "secret": SECRET})
        script = Path(__file__).with_suffix(".mjs")
        subprocess.run(["node", "--experimental-websocket", "--no-warnings", script, settings], check=True)


if __name__ == "__main__":
    main()
