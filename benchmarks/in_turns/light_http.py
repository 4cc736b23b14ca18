"""An HTTP client for floods. A request through aiohttp's `ClientSession` can cost more CPU time than its answer."""

import asyncio

from aiohttp.client_proto import ResponseHandler
from yarl import URL

_HEAD = b"POST %b HTTP/1.1\r\nHost: %b\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%b"


class LightClient:
    """Posts JSON to one server, with a kept connection for each concurrent request. aiohttp parses the answers."""

    def __init__(self, url: str) -> None:
        self._url = URL(url)
        self._host = self._url.raw_authority.encode()
        self._idle: list[ResponseHandler] = []

    async def post(self, path: str, body: bytes) -> tuple[int, bytes]:
        """Return the status and the body of the answer. Raises OSError and aiohttp.ClientError."""
        connection = await self._take_connection()
        try:
            connection.transport.write(_HEAD % (path.encode(), self._host, len(body), body))
            head, content = await connection.read()
            answer = await content.read()
        except BaseException:
            connection.close()
            raise
        if head.should_close:
            connection.close()
        else:
            self._idle.append(connection)
        return head.code, answer

    async def _take_connection(self) -> ResponseHandler:
        while self._idle:
            if (connection := self._idle.pop()).is_connected():
                return connection
        loop = asyncio.get_running_loop()
        _, connection = await loop.create_connection(lambda: ResponseHandler(loop), self._url.host, self._url.port)
        connection.set_response_params()
        return connection

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()
