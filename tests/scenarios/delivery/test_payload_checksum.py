"""The checksum of the stored payload in JSON-RPC acknowledgements."""

from base64 import b64encode
from collections.abc import Callable
from zlib import crc32

from tests.scenarios.conftest import Clients
from tests.support.hook_endpoint import filter_words, hook_endpoint
from tests.support.http import GROUP, Api, open_api
from tests.support.server import ServerProcess
from tests.support.wire import SUCCESS, Client, Kind, fence, unique
from wukong.constants import NO_PERSIST

EDIT = {"payload": b64encode(b"edited").decode(), "expected_version": "0", "expected_content_epoch": "0"}


async def check_repeats(api: Api, client: Client, sent: bytes, stored: bytes) -> None:
    """Send a message, and repeat it before and after each kind of change."""
    group = unique("g")
    chat = {"channel_id": group, "channel_type": GROUP}
    await api.create(group, [client.uid])
    first = await client.send(group, sent, client_msg_no="1")
    assert first.payload_crc32 == crc32(stored)

    async def repeat() -> int | None:
        await fence(api, [client])
        ack = await client.send(group, sent, client_msg_no="1")
        assert (ack.reason_code, ack.message_id) == (SUCCESS, first.message_id)
        return ack.payload_crc32

    assert await repeat() == crc32(stored)
    message = chat | {"message_id": str(first.message_id), "login_uid": client.uid}
    await api.post("/message/update", message | EDIT | {"request_id": "1"})
    assert await repeat() == crc32(b"edited")
    await api.post("/message/revoke", message)
    assert await repeat() is None
    await api.post("/erase", chat | {"uid": client.uid})
    assert await repeat() is None


async def test_an_acknowledgement_confirms_the_payload_that_is_stored_now(api: Api, clients: Clients) -> None:
    for client in await clients.connect_all([unique("u") for _ in range(3)], Kind.JSON):
        await check_repeats(api, client, b"\xff text", b"\xff text")


async def test_only_stored_messages_have_a_checksum_which_can_be_zero(clients: Clients) -> None:
    client = await clients.connect(unique("u"), Kind.JSON)
    assert (await client.send("bob", bytes.fromhex("9d0ad96d"), kind=1)).payload_crc32 == 0
    assert (await client.send("bob", b"typing", kind=1, flags=NO_PERSIST)).payload_crc32 is None
    assert (await client.send(unique("g"), b"from a stranger")).payload_crc32 is None


async def test_a_worker_confirms_the_payload_of_the_hook(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    async with hook_endpoint() as hook:
        hook.answer = filter_words
        server = own_server(wukong={"beforeSend": [{"url": hook.url, "timeout": "5s"}], "workers": 2})
        server.start()
        async with open_api(server.http_url) as api:
            client = await own_clients.connect("ann", Kind.JSON, to=server)
            await check_repeats(api, client, b"a bad word", b"a *** word")
            await client.close()
