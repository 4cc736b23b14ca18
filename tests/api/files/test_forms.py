"""The parser of an upload's form, and bodies that cost the server more than their sender."""

import asyncio
import gzip
import random
from collections.abc import Iterator
from contextlib import suppress
from types import SimpleNamespace

import pytest

from tests.api.files.site import DATA, Site
from wukong.api.files.form import FormReader
from wukong.errors import RequestRefused
from wukong.limits import KIB, MAX_FORM_BYTES, MAX_FORM_PARTS, MIB

FORM_TYPE = "Content-Type: multipart/form-data; boundary=b"
CHUNKED = "Transfer-Encoding: chunked"
FILE_HEAD = b'--b\r\nContent-Disposition: form-data; name="file"; filename="a.png"\r\n'
FILE = FILE_HEAD + b"\r\n" + DATA + b"\r\n"
FIELD = b'--b\r\nContent-Disposition: form-data; name="note"\r\n\r\nx\r\n'
END = b"--b--\r\n"
# As browsers, curl, OkHttp, .NET, and mini programs write them.
FILE_HEADERS = (
    'Content-Disposition: form-data; name="file"; filename="午餐 %22; name=x.png"\r\nContent-Type: image/png',
    'Content-Disposition: form-data; name="upload"; filename="a.mht"\r\nContent-Type: multipart/related',
    'Content-Disposition: form-data; name="a"; filename="a"\r\nContent-Transfer-Encoding: binary\r\nContent-Length: 9',
    "Content-Type: image/png\r\nContent-Disposition: form-data; name=a; filename*=utf-8''a.png",
    'content-disposition: form-data;name="file"',
)
FIELD_HEADERS = (
    'Content-Disposition: form-data; name="profile"',
    'Content-Disposition: form-data; name="a\\"; filename=b"\r\nContent-Transfer-Encoding: base64',
    'Content-Disposition: form-data; name="a"\r\nContent-Type: multipart/mixed; boundary=file',
)


class Body:
    """A body that arrives in random pieces."""

    def __init__(self, data: bytes, rng: random.Random) -> None:
        self.data, self.read_bytes, self.last_bytes = data, 0, 0
        self._sizes = rng.choice([(1, 2, 3, 70, 5_000), (1_000, 4_000), (256 * KIB,)])
        self._rng = rng

    async def read(self) -> bytes:
        piece = self.data[self.read_bytes : self.read_bytes + self._rng.choice(self._sizes)]
        self.read_bytes += len(piece)
        self.last_bytes = len(piece)
        return piece


def random_form(rng: random.Random) -> tuple[str, bytes, bytes, int]:
    """Returns the content type, the body, its file and its number of parts. A third or so is beyond the limits."""
    boundary = "".join(rng.choices("abAB019'()+_,-./:=?", k=rng.choice((6, 38, 69)))) + "z"
    delimiter = f"\r\n--{boundary}".encode()

    def content(*sizes: int) -> bytes:
        near_misses = [delimiter[: rng.randrange(len(delimiter))] + b"!" * rng.randrange(2) for _ in range(3)]
        return near_misses[0] + rng.randbytes(rng.choice(sizes)) + near_misses[1] if rng.random() < 0.9 else b""

    def fields() -> Iterator[tuple[str, bytes]]:
        count = rng.choice((0, 0, 0, 1, 1, 5, 300, 1_500))
        for _ in range(count):
            yield (rng.choice(FIELD_HEADERS), content(0, 9, 9, 40_000)) if count < 10 else ("A: b", b"")

    file = content(0, 1, 5_000, 300_000)
    parts = [*fields(), (rng.choice(FILE_HEADERS), file), *fields()]
    preamble, epilogue = (rng.choice((b"", b"", b"text", b"-" * 20_000, b"\r\n" * 50_000)) for _ in range(2))
    body = preamble + b"".join(delimiter + f"\r\n{head}\r\n\r\n".encode() + value for head, value in parts)
    body = (body if preamble else body[2:]) + delimiter + b"--" + epilogue
    return f'Multipart/Form-Data; charset=utf-8; Boundary="{boundary}"', body, file, len(parts)


async def parse(content_type: str, body: Body) -> tuple[FormReader, bytes, RequestRefused | None]:
    form, file = FormReader(content_type, body.read), b""
    try:
        await form.open_file()
        while piece := await form.read_piece():
            file += piece
    except RequestRefused as refusal:
        return form, file, refusal
    return form, file, None


@pytest.mark.slow
async def test_random_forms_give_their_file_or_are_refused_at_the_limits():
    print("seed", seed := random.randrange(1 << 32))
    rng, outcomes = random.Random(seed), set()
    for _ in range(400):
        content_type, data, file, parts_count = random_form(rng)
        is_damaged = rng.random() < 0.4
        if is_damaged:
            at = rng.randrange(len(data))
            data = data[:at] + rng.choice((b"", rng.randbytes(200_000), data[at + 1 :], data, b"a:b\r\n" * 50_000))
        form, parsed, refusal = await parse(content_type, body := Body(data, rng))
        if not is_damaged:
            is_allowed = len(data) - len(file) <= MAX_FORM_BYTES and parts_count <= MAX_FORM_PARTS
            assert (refusal and refusal.status) == (None if is_allowed else 413)
            assert refusal or (parsed, form.parts_count, form.skipped_bytes) == (
                file,
                parts_count,
                len(data) - len(file),
            )
        # Beyond the limit, only one part's headers are parsed, and only the piece that has them is read.
        assert form.parts_count <= MAX_FORM_PARTS
        assert form.skipped_bytes <= MAX_FORM_BYTES + 8 * KIB
        assert body.read_bytes - body.last_bytes - len(parsed) <= MAX_FORM_BYTES + 8 * KIB
        outcomes.add(refusal and refusal.status)
    assert outcomes == {None, 400, 413}


async def test_a_form_gives_its_file_wherever_it_is_cut():
    data = FIELD + FILE + FIELD + END
    for at in range(1, len(data)):
        pieces = iter((data[:at], data[at:]))
        body = SimpleNamespace(read=lambda pieces=pieces: asyncio.sleep(0, next(pieces, b"")))
        form, file, refusal = await parse("multipart/form-data; boundary=b", body)
        assert (file, refusal, form.parts_count) == (DATA, None, 3)


def chunked(body: bytes, size_bytes: int = 64 * KIB) -> bytes:
    chunks = (body[start : start + size_bytes] for start in range(0, len(body), size_bytes))
    return b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks) + b"0\r\n\r\n"


async def exchange(site: Site, method: str, url: str, body: bytes, *headers: str) -> tuple[int, str]:
    """Send a whole request before reading, as many clients do. Returns the response's status and body."""
    reader, writer = await site.begin_request(method, url, "Connection: close", *headers)
    writer.write(body)
    await writer.drain()
    head, _, text = (await reader.read()).decode().partition("\r\n\r\n")
    writer.close()
    return int(head.split()[1]), text


BAD_FORMS = {
    "many fields": (FIELD * 75_000, 413, "1000 parts"),
    "many fields after the file": (FILE + FIELD * 75_000 + END, 413, "1000 parts"),
    "a huge field": (FIELD + bytes(MIB) + b"\r\n" + FILE + END, 413, "65536 bytes"),
    "a second file": (FILE + FILE + bytes(MIB) + b"\r\n" + END, 413, "65536 bytes"),
    "a preamble": (b"\r\n" * MIB + FILE + END, 413, "65536 bytes"),
    "an epilogue": (FILE + END + bytes(MIB), 413, "65536 bytes"),
    "many headers": (FILE_HEAD + b"a: b\r\n" * MIB, 413, "headers"),
    "no file": (FIELD * 500 + END, 400, "no file"),
    "no end": (FILE[:-4], 400, "is truncated in the middle of the file"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BAD_FORMS)
async def test_a_costly_form_is_refused_with_its_cause_and_uses_up_the_url(site, name):
    (form, status, cause), target = BAD_FORMS[name], await site.reserve()
    found, text = await exchange(site, "POST", target["uploadUrl"], chunked(form), FORM_TYPE, CHUNKED)
    assert (found, cause in text, "new upload URL" in text) == (status, True, True), text
    assert await site.code("PUT", target["uploadUrl"], data=DATA) == (409, "upload_used")
    await site.send(target["url"])
    assert await site.download(target["url"]) == 404


NESTED = b"--b\r\nContent-Disposition: form-data; name=file\r\nContent-Type: multipart/mixed; boundary=c\r\n\r\n--c\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "header", "status", "cause"),
    [
        pytest.param(FIELD * 2_000 + FILE + END, "A: b", 413, "65536 bytes", id="length"),
        pytest.param(gzip.compress(bytes(MIB)), "Content-Encoding: gzip", 415, "Content-Encoding", id="gzip"),
        pytest.param(FILE_HEAD + b"Content-Transfer-Encoding: base64\r\n\r\n", "A: b", 415, "Transfer", id="base64"),
        pytest.param(NESTED, "A: b", 400, "nested multipart", id="nested"),
    ],
)
async def test_a_form_that_is_refused_at_its_start_keeps_the_url(site, form, header, status, cause):
    url = (await site.reserve())["uploadUrl"]
    found, text = await exchange(site, "POST", url, form, FORM_TYPE, header, f"Content-Length: {len(form)}")
    assert (found, cause in text) == (status, True), text
    assert (await exchange(site, "POST", url, chunked(FIELD + FILE + FIELD + END, 1), FORM_TYPE, CHUNKED))[0] == 200


@pytest.mark.parametrize("method", ["PUT", "POST"])
@pytest.mark.parametrize(
    "body",
    [b"1\r\nx\r\n" * 200_000, b"1;" + b"x" * 2 * MIB, b"1000\r\n" + bytes(4_096) + b"\r\nno number\r\n"],
    ids=["tiny", "extension", "malformed"],
)
async def test_chunks_that_carry_too_little_are_refused(site, method, body):
    url = (await site.reserve(MIB))["uploadUrl"]
    status, text = await exchange(site, method, url, body, FORM_TYPE, CHUNKED)
    assert (status, "chunk" in text) == (400, True), text
    assert site.files.transferred_bytes["upload"] <= 8 * KIB


@pytest.mark.slow
async def test_a_file_in_chunks_of_256_bytes_is_stored(site):
    url = (await site.reserve(2 * MIB))["uploadUrl"]
    assert (await exchange(site, "PUT", url, chunked(bytes(2 * MIB), 256), CHUNKED))[0] == 200


@pytest.mark.slow
@pytest.mark.parametrize(("method", "status"), [("GET", 400), ("OPTIONS", 204), ("PUT", 404)])
async def test_the_server_does_not_receive_a_long_body_that_it_has_no_use_for(site, method, status):
    url, _ = await site.send_file()
    assert (await exchange(site, method, url, bytes(MIB), f"Content-Length: {MIB}"))[0] == status
    _, writer = await site.begin_request(method, url, f"Content-Length: {100 * MIB}")
    sent_mib = 0
    with suppress(ConnectionError):
        while sent_mib < 100:
            writer.write(bytes(MIB))
            await writer.drain()
            sent_mib += 1
    writer.close()
    assert sent_mib < 50


@pytest.mark.parametrize("start", [b"", b"\r\n"])
async def test_a_long_head_is_refused_before_its_end(site, start):
    reader, writer = await asyncio.open_connection("127.0.0.1", site.port)
    writer.write(start + b"GET / HTTP/1.1\r\n" + (b"A: " + b"x" * KIB + b"\r\n") * 33)
    assert b" 431 " in await reader.readline()
    writer.close()


@pytest.mark.slow
async def test_pipelined_requests_all_get_their_response(site):
    url, _ = await site.send_file()
    reader, writer = await site.begin_request("GET", url)
    writer.write(f"GET {url} HTTP/1.1\r\nHost: chat\r\n\r\n".encode() * 99)
    for _ in range(100):
        await reader.readuntil(b"\r\n\r\n" + DATA)
    writer.close()
