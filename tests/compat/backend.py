"""A minimal application back end. It registers tokens, and forwards client requests to the HTTP API as the user that
the token identifies. Clients never call the API directly.
"""

import base64
import json
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Any, Self
from uuid import uuid4

WEB = 1
SLAVE, MASTER = 0, 1
_TIMEOUT_S = 20


class Refused(Exception):
    """The API returned an error. status: the HTTP status."""

    def __init__(self, path: str, status: int, body: str) -> None:
        super().__init__(f"{path}: {status} {body[:300]}")
        self.status = status


class BackEnd:
    """Serves on loopback inside a `with` block. api_urls: returns the current nodes for a user, in the order to try
    them."""

    def __init__(self, api_urls: Callable[[str], Iterable[str]]) -> None:
        self._api_urls = api_urls
        self._uid_of: dict[str, str] = {}
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,))

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, fault: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_address[1]}"

    # Methods for application code ------------------------------------------------------------------------------------

    def login(self, uid: str, *, device_flag: int = WEB, level: int = SLAVE) -> str:
        """Register and return a new token. A master device replaces the user's other sessions of its kind."""
        token = uuid4().hex
        body = {"uid": uid, "token": token, "device_flag": device_flag, "device_level": level}
        self.call(uid, "/user/token", body)
        self._uid_of[token] = uid
        return token

    def create_group(self, *uids: str) -> str:
        group = f"g{uuid4().hex[:8]}"
        self.call("", "/channel", {"channel_id": group, "channel_type": 2, "subscribers": uids})
        return group

    def stream(self, channel_id: str, channel_type: int, from_uid: str, deltas: list[str]) -> str:
        """Stream a text message from start to close. Return its client_msg_no."""
        number = uuid4().hex
        body = {"channel_id": channel_id, "channel_type": channel_type, "from_uid": from_uid, "client_msg_no": number}
        content = base64.b64encode(b'{"type":1,"content":""}').decode()
        self.call("", "/message/send", {**body, "header": {"red_dot": 1}, "payload": content, "is_stream": 1})
        for count, delta in enumerate(deltas):
            payload = {"kind": "text", "delta": delta}
            event = {"event_id": f"e{count}", "event_type": "stream.delta", "payload": payload}
            self.call("", "/message/event", {**body, **event})
        self.call("", "/message/event", {**body, "event_id": "end", "event_type": "stream.close", "payload": {}})
        return number

    def call(self, uid: str, path: str, body: object = None) -> Any:
        """POST, or GET without a body, to the first reachable node. Raises Refused, or OSError if there is none."""
        last: OSError | None = None
        for url in self._api_urls(uid):
            data = None if body is None else json.dumps(body).encode()
            try:
                with urllib.request.urlopen(urllib.request.Request(url + path, data), timeout=_TIMEOUT_S) as answer:
                    return json.load(answer)
            except urllib.error.HTTPError as error:
                with error:
                    raise Refused(path, error.code, error.read().decode(errors="replace")) from None
            except OSError as error:
                last = error
        raise last or OSError("there is no node")

    # Requests from clients -------------------------------------------------------------------------------------------

    def answer(self, path: str, uid: str, body: dict[str, Any]) -> Any:
        match path:
            case "/address":
                return self.call(uid, f"/route?uid={uid}")
            case "/conversations":
                rows = self.call(uid, "/conversation/sync", {"uid": uid, "version": 0, "last_msg_seqs": "", **body})
                for row in rows:
                    _decode_payloads(row["recents"])
                return rows
            case "/messages":
                page = self.call(uid, "/channel/messagesync", {"login_uid": uid, **body})
                _decode_payloads(page["messages"])
                return page
        raise Refused(path, 404, "no such question")

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        back_end = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                status, answer = 200, None
                try:
                    answer = back_end.answer(self.path, back_end._uid_of[self.headers["token"]], body)
                except KeyError:
                    status = 401
                except Refused as refused:
                    status = refused.status
                except OSError:
                    status = 503
                self.send_response(status)
                self.end_headers()
                self.wfile.write(json.dumps(answer).encode())

            def log_message(self, format: str, *args: object) -> None:
                pass

        return Handler


def _decode_payloads(rows: list[dict[str, Any]]) -> None:
    """Replace base64 payloads with their JSON values."""
    for row in rows:
        row["payload"] = json.loads(base64.b64decode(row["payload"]))
