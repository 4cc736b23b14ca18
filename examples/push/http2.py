"""An HTTP/2 transport for httpx, whose own one deadlocks if a server lowers its limit of streams."""

import httpx
from pyqwest import HTTPTransport, HTTPVersion
from pyqwest.httpx import AsyncPyqwestTransport

from .vendor import IDLE_CONNECTION_S, TIMEOUT_S


class Http2Transport(httpx.AsyncBaseTransport):
    """Requests share a connection as far as the server allows. pyqwest repeats those that it has not processed."""

    def __init__(self) -> None:
        self._pool = create_pool()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        pool = self._pool
        try:
            return await AsyncPyqwestTransport(pool).handle_async_request(request)
        except httpx.ReadTimeout:
            # pyqwest would keep using a connection that has become silent. The old pool ends with its last request.
            if pool is self._pool:
                self._pool = create_pool()
            raise

    async def aclose(self) -> None:
        await self._pool.aclose()


def create_pool() -> HTTPTransport:
    return HTTPTransport(
        http_version=HTTPVersion.HTTP2,
        tls_include_system_certs=True,
        use_system_dns=True,
        connect_timeout=TIMEOUT_S,
        pool_idle_timeout=IDLE_CONNECTION_S,
        follow_redirects=False,
        # Traces would contain the URL, and with it the device's token.
        enable_otel=False,
    )
