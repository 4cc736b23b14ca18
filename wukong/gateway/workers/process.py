"""Main module of a gateway worker process: `python -m wukong.gateway.workers.process PIPE SOCKETS`.

The core starts it (handle.py). It exits when the core's end of the pipe is closed.
"""

import asyncio
import logging
import os
import socket
import ssl
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import uvloop

from wukong.config.tls import load_tls_context
from wukong.gateway import messages
from wukong.gateway.messages import ToWorker
from wukong.gateway.workers.worker import Worker
from wukong.limits import MIB
from wukong.util import process
from wukong.util.clock import SystemClock
from wukong.util.pipe import Pipe

_PIPE_LIMIT_BYTES: Final = MIB
"""Unsent data for the core. Over it, the worker stops reading SENDs from clients."""
_SOCKETS_PER_ITERATION: Final = 32


class _LogPipe(logging.Handler):
    """Log handler that sends log records to the core, which writes the node's log."""

    def __init__(self, pipe: Pipe[ToWorker]) -> None:
        super().__init__()
        # The text only: the core adds time, level and logger.
        self.setFormatter(logging.Formatter())
        self._pipe = pipe

    def emit(self, record: logging.LogRecord) -> None:
        self._pipe.send(messages.LogRecord(record.name, record.levelno, self.format(record)))


def _resource_usage() -> tuple[float, int]:
    return time.process_time(), process.resident_bytes()


def _load_certificate(certificate: messages.Certificate) -> ssl.SSLContext:
    with ExitStack() as files:
        names = []
        for pem in (certificate.chain, certificate.key):
            # The ssl module loads certificates from files only.
            if sys.platform == "linux":
                in_memory = files.enter_context(open(os.memfd_create("pem"), "wb"))
                names.append(f"/proc/self/fd/{in_memory.fileno()}")
            else:
                names.append(files.enter_context(tempfile.NamedTemporaryFile()).name)
            Path(names[-1]).write_bytes(pem)
        return load_tls_context(*names)


def _receive_sockets(sockets: socket.socket, worker: Worker) -> None:
    """Receive accepted sockets from the core, each with a byte for the kind of its listener."""
    for _ in range(_SOCKETS_PER_ITERATION):
        try:
            listener_kind, numbers, _, _ = socket.recv_fds(sockets, 1, 1)
        except BlockingIOError:
            return
        if not listener_kind:
            asyncio.get_running_loop().remove_reader(sockets)
            return
        worker.accept_socket(listener_kind[0], socket.socket(fileno=numbers[0]) if numbers else None)


async def _run(pipe_number: int, sockets_number: int) -> None:
    loop = asyncio.get_running_loop()
    worker: Worker | None = None
    sockets = socket.socket(fileno=sockets_number)
    sockets.setblocking(False)

    def handle_message(message: ToWorker) -> None:
        nonlocal worker
        if isinstance(message, messages.StartWorker):
            logging.basicConfig(handlers=[_LogPipe(pipe)])
            worker = Worker(message, pipe, SystemClock(), resource_usage=_resource_usage)
            process.freeze_startup_objects()
            loop.add_reader(sockets, _receive_sockets, sockets, worker)
            return
        assert worker is not None
        if isinstance(message, messages.Certificate):
            worker.tls_context = _load_certificate(message)
            return
        if isinstance(message, messages.CoreStatus):
            logging.getLogger().setLevel(message.log_level)
        worker.handle_message(message)

    # Exit with the core. A worker has no state to save.
    pipe: Pipe[ToWorker] = Pipe(
        ToWorker,
        handle_message,
        on_closed=lambda: os._exit(0),
        on_full_changed=lambda: worker.core.check_congestion() if worker is not None else None,
        limit_bytes=_PIPE_LIMIT_BYTES,
    )
    await loop.create_unix_connection(lambda: pipe, sock=socket.socket(fileno=pipe_number))
    await loop.create_future()


def main() -> None:
    process.end_only_with_parent()
    process.configure_process()
    with suppress(KeyboardInterrupt):
        uvloop.run(_run(int(sys.argv[1]), int(sys.argv[2])))


if __name__ == "__main__":
    main()
