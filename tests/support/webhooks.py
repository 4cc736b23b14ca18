"""A webhook endpoint with injectable faults: an HTTP server in its own thread.

`requests` holds the requests that got a 200, in the order of the responses.
"""

import contextlib
import http.server
import json
import socket
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from tests.support.server import free_ports


class Request(NamedTuple):
    """A webhook request. headers: names in lower case. at: Unix time of its arrival."""

    event: str
    body: bytes
    headers: Mapping[str, str]
    path: str
    at: float

    @property
    def items(self) -> list[Any]:
        """Elements of an array, or the one object."""
        data = json.loads(self.body)
        return data if isinstance(data, list) else [data]


class WebhookReceiver:
    """The endpoint. It listens immediately, and keeps its port across `close` and `open` unless `move` is called.

    answer: returns the status for each request, 200 by default; runs in the request's thread and may wait. location:
    the target of redirects. concurrent: the peak number of simultaneous requests."""

    def __init__(self) -> None:
        (self.port,) = free_ports(1)
        self.answer: Callable[[Request], int] = lambda request: 200
        self.location = ""
        self.requests: list[Request] = []
        self.tries = 0
        self.concurrent = 0
        self._busy = 0
        self._lock = threading.Condition()
        self._server: _Server | None = None
        self.open()

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.port}/hook"

    # -- lifecycle

    def open(self) -> None:
        assert self._server is None
        self._server = _Server(("127.0.0.1", self.port), self._handle_request, lambda: self.location)
        threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()

    def close(self) -> None:
        """Stop like a killed process: the port closes, and requests in flight get no response."""
        server, self._server = self._server, None
        if server is not None:
            server.shutdown()
            server.server_close()
            server.cut()

    def move(self) -> None:
        """Switch to another port. The receiver is closed before and after."""
        assert self._server is None
        (self.port,) = free_ports(1)

    # -- received requests

    def _handle_request(self, request: Request) -> int:
        with self._lock:
            self.tries += 1
            self._busy += 1
            self.concurrent = max(self.concurrent, self._busy)
        try:
            status = self.answer(request)
        finally:
            with self._lock:
                self._busy -= 1
        with self._lock:
            if status == 200:
                self.requests.append(request)
            self._lock.notify_all()
        return status

    def items(self, event: str) -> list[Any]:
        with self._lock:
            return [item for request in self.requests if request.event == event for item in request.items]

    def first_items(self, event: str) -> list[Any]:
        """Return items without duplicates. A server resends events after a leader change or a lost response."""
        with self._lock:
            requests = [request.items for request in self.requests if request.event == event]
        found: list[Any] = []
        known: set[str] = set()
        for items in requests:
            # A new leader puts its own id into msg.offline.
            texts = [json.dumps(item | {"source_id": 0} if isinstance(item, dict) else item) for item in items]
            found += [item for item, text in zip(items, texts, strict=True) if text not in known]
            known.update(texts)
        return found

    def wait(self, done: Callable[[], bool], timeout_s: float = 60.0) -> bool:
        """Wait until `done`, which is checked after every request. Returns False on a timeout."""
        deadline = time.monotonic() + timeout_s
        while not done():
            with self._lock:
                self._lock.wait(0.1)
            if time.monotonic() > deadline:
                return done()
        return True


class _Server(http.server.ThreadingHTTPServer):
    daemon_threads = True
    allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], take: Callable[[Request], int], location: Callable[[], str]) -> None:
        self._sockets: set[socket.socket] = set()

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                query = urllib.parse.parse_qs(urllib.parse.urlsplit(self.path).query)
                headers = {name.lower(): value for name, value in self.headers.items()}
                status = take(Request(query.get("event", [""])[0], body, headers, self.path, time.time()))
                with contextlib.suppress(OSError):
                    self.send_response(status)
                    if 300 <= status < 400:
                        self.send_header("Location", location().encode().decode("latin-1"))
                    body = b"" if status == 204 else b"{}"
                    if body:
                        self.send_header("Content-Length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(address, Handler)

    def process_request(self, request: Any, client_address: Any) -> None:
        self._sockets.add(request)
        super().process_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        self._sockets.discard(request)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        pass  # the server under test may be killed in the middle

    def cut(self) -> None:
        for each in list(self._sockets):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def webhook_receiver() -> Iterator[WebhookReceiver]:
    receiver = WebhookReceiver()
    try:
        yield receiver
    finally:
        receiver.close()
