"""HTTP clients for the old and the new server, which retry requests while a server does not respond."""

import asyncio
from typing import Any, Final, Literal

from wukong.cli.common.api_clients import LocalAdminClient
from wukong.client.admin import HttpResponse
from wukong.client.errors import INVALID_RESPONSE, AnswerTooLarge, ApiRefused, ApiUnavailable

TIMEOUT_S: Final = 30.0
# Delays between the attempts of one request. The last attempt raises its error.
PAUSES_S: Final = (0.1, 0.4, 1.0, 2.0, 4.0)


class RetryingClient(LocalAdminClient):
    """HTTP API client that retries failed requests. The import sends only requests that may be repeated."""

    def __init__(self, url: str, token: str, *, api_version: Literal[2] | None = 2) -> None:
        super().__init__(url, token, timeout_s=TIMEOUT_S, api_version=api_version)

    async def exchange(
        self, method: str, path: str, *, body: object = None, query: dict[str, Any] | None = None
    ) -> HttpResponse:
        for pause_s in PAUSES_S:
            try:
                response = await super().exchange(method, path, body=body, query=query)
                if response.status < 500:
                    return response
            except AnswerTooLarge:
                raise
            except ApiUnavailable:
                pass
            await asyncio.sleep(pause_s)
        return await super().exchange(method, path, body=body, query=query)

    async def post[T](self, into: type[T], path: str, body: object) -> T:
        return await self.ask(into, "POST", path, body=body)

    async def get[T](self, into: type[T], path: str, **query: Any) -> T:
        return await self.ask(into, "GET", path, query=query)


class SourceClient(RetryingClient):
    """Client for the old server. Its errors name the options for that server's address and token."""

    def invalid_response(self, path: str, fault: str) -> ApiUnavailable:
        advice = "check that --from leads to the old server's HTTP API, and not to a proxy's login page"
        return ApiUnavailable(self.base_url, path, f"{INVALID_RESPONSE}: {fault}; {advice}")

    async def exchange(
        self, method: str, path: str, *, body: object = None, query: dict[str, Any] | None = None
    ) -> HttpResponse:
        try:
            response = await super().exchange(method, path, body=body, query=query)
        except AnswerTooLarge:
            raise
        except ApiUnavailable as error:
            advice = f"{error.text}. Is the old server running? Check its address in --from"
            raise ApiUnavailable(self.base_url, path, advice) from None
        except ApiRefused as error:
            # The base class looks for a local token on this machine, but this error must name --from-token.
            response = HttpResponse(error.http_status, "", b"")
        if response.status == 401:
            advice = "set the old server's managerToken with --from-token"
            raise ApiRefused(path, 401, 401, advice, with_token="token" in self.headers)
        return response
