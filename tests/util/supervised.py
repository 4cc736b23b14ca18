"""A child process for test_supervisor.py. Its argument names the event loop, and it carries out the node's orders."""

import asyncio
import logging
import os
import socket
import sys
import threading

import msgspec
import uvloop

from wukong.util import child
from wukong.util.child import Parent


class Text(msgspec.Struct, array_like=True, tag=True):
    text: str


async def _serve() -> None:
    log = logging.getLogger("child")

    def handle_order(order: Text) -> None:
        match order.text:
            case "fail":
                log.error("cannot read %s", os.fsdecode(b"file\xff"))
                node.exit(3)
            case "log in a thread":
                threading.Thread(target=log.warning, args=["from a thread"]).start()
            case "block":
                threading.Event().wait()
            case "greet over the socket":
                _, (fd,), _, _ = socket.recv_fds(node.sockets, 1, 1)
                os.write(fd, b"hello")
            case "echo":
                node.send(Text(" ".join(node.arguments)))

    node: Parent[Text] = Parent(Text, handle_order)
    await node.connect()
    await asyncio.Event().wait()


if __name__ == "__main__":
    child._LAST_READ_TIMEOUT_S = 60.0  # for a loaded machine
    (uvloop.run if sys.argv[3] == "uvloop" else asyncio.run)(_serve())
