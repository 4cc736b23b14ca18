"""Replacement for `wget`, which health checks in WuKongIM's compose files call and our base image lacks.

Supports the options that such checks use. Exit status 0 if the server answers with a status below 400.
"""

import argparse
import http.client
import shutil
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from wukong.tls import client_context

TIMEOUT_S: Final = 10.0
EXIT_FAILED: Final = 1


def main(arguments: Sequence[str]) -> int:
    options, positional = _options().parse_known_args(arguments)
    urls = [argument for argument in positional if not argument.startswith("-")]
    if not urls:
        sys.stderr.write("wget: missing URL\n")
        return EXIT_FAILED
    url = urls[-1] if "://" in urls[-1] else f"http://{urls[-1]}"
    headers = dict(argument.split(":", 1) for argument in options.header if ":" in argument)
    request = urllib.request.Request(url, headers=headers)
    proxies: dict[str, str] | None = {} if options.no_proxy or options.proxy == "off" else None
    try:
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler(proxies), urllib.request.HTTPSHandler(context=client_context())
        )
        with opener.open(request, timeout=options.timeout) as answer:
            if options.spider:
                return 0
            name = options.output or Path(urlsplit(url).path).name or "index.html"
            if name == "-":
                shutil.copyfileobj(answer, sys.stdout.buffer)
            else:
                with open(name, "wb") as file:
                    shutil.copyfileobj(answer, file)
    except (OSError, ValueError, http.client.HTTPException) as error:
        if not options.quiet:
            sys.stderr.write(f"wget: {url}: {error}\n")
        return EXIT_FAILED
    return 0


def _options() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="wget", add_help=False, allow_abbrev=False)
    parser.add_argument("-q", "--quiet", action="store_true")
    parser.add_argument("-O", "--output-document", dest="output", default="")
    parser.add_argument("-Y", "--proxy", default="")
    parser.add_argument("--no-proxy", action="store_true")
    parser.add_argument("--spider", action="store_true")
    parser.add_argument("-T", "--timeout", type=float, default=TIMEOUT_S)
    parser.add_argument("--header", action="append", default=[])
    # Accepted with their values, but ignored.
    parser.add_argument("-t", "--tries", "-U", "--user-agent", "-o", "--output-file")
    return parser


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
