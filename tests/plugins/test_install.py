"""The download of plugins that `plugin.install` lists."""

import hashlib
import logging
import os
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.support.certificates import write_signed_certificate
from wukong.plugins import install as module
from wukong.plugins.install import install_plugins
from wukong.tls import client_context

PROGRAM = b"#!/bin/sh\n" * 1000
HASH = "#sha256=" + hashlib.sha256(PROGRAM).hexdigest()


@pytest.fixture
async def url(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[str]:
    async def answer(request: web.Request) -> web.Response:
        if "loop" in request.path:
            raise web.HTTPFound(request.rel_url)
        headers = {"Policy": "a" * 9_000, **{f"Debug-{number}": "a" for number in range(150)}}
        return web.Response(body=PROGRAM, status=404 if "none" in request.path else 200, headers=headers)

    app = web.Application()
    app.router.add_get("/{path:.*}", answer)
    async with TestServer(app) as server:
        yield str(server.make_url(""))


async def test_a_plugin_is_downloaded_once_and_is_executable(url: str, tmp_path: Path) -> None:
    folder = tmp_path / "plugins"
    await install_plugins(folder, (f"{url}/a-${{os}}.wkp?x=1{HASH}",))
    path = folder / "a-linux.wkp"
    assert path.read_bytes() == PROGRAM
    assert path.stat().st_mode & 0o777 == 0o700
    path.write_text("mine")
    await install_plugins(folder, (f"{url}/a-linux.wkp{HASH}",))
    assert path.read_text() == "mine"


async def test_files_with_another_hash_type_or_size_are_not_installed(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    other = "#sha256=" + "0" * 64
    with caplog.at_level(logging.ERROR):
        await install_plugins(
            tmp_path, (f"{url}/a.wkp", f"{url}/b.txt{HASH}", f"{url}/none.wkp{HASH}", f"{url}/c.wkp{other}")
        )
        monkeypatch.setattr(module, "SIZE_LIMIT_BYTES", 100)
        await install_plugins(tmp_path, (f"{url}/large.wkp{HASH}", f"nonsense/d.wkp{HASH}"))
    assert os.listdir(tmp_path) == []
    told = [record.getMessage().removeprefix("plugin.install: could not install ") for record in caplog.records]
    assert [each.partition(": ")[0] for each in told] == ["none.wkp", "c.wkp", "large.wkp", "d.wkp"]
    assert "HTTP 404" in told[0] and "was expected" in told[1]


@pytest.mark.parametrize(
    "form",
    [
        "http://127.0.0.1:HIDDEN/HIDDEN@HOST/a.wkp",
        "http://127.0.0.1:HIDDEN#HIDDEN@HOST/a.wkp",
        "http://u:HIDDEN@127.0.0.1:port/a.wkp",
        "http://127.0.0.1:HIDDEN/HIDDEN@a.wkp",
        "http://HOST/loop.wkp?key=HIDDEN",
    ],
)
async def test_a_failed_download_is_logged_without_the_secrets_in_its_url(
    url: str, tmp_path: Path, caplog: pytest.LogCaptureFixture, form: str
) -> None:
    with caplog.at_level(logging.ERROR):
        await install_plugins(tmp_path, (form.replace("HOST", url.removeprefix("http://")) + HASH,))
    assert "could not install" in caplog.text and "HIDDEN" not in caplog.text


async def test_a_plugin_is_downloaded_from_a_server_with_a_private_authority(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    """The authority's certificate has no key usage, as `openssl req -x509` makes it."""
    authority, certificate, key = write_signed_certificate(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority))
    client_context.cache_clear()
    request.addfinalizer(client_context.cache_clear)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)

    async def answer(request: web.Request) -> web.Response:
        return web.Response(body=PROGRAM)

    app = web.Application()
    app.router.add_get("/a.wkp", answer)
    server = TestServer(app)
    await server.start_server(ssl=tls)
    async with server:
        await install_plugins(tmp_path / "plugins", (f"https://localhost:{server.port}/a.wkp{HASH}",))
    assert (tmp_path / "plugins" / "a.wkp").read_bytes() == PROGRAM
