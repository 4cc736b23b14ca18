"""The manual's test vectors, which were computed with `openssl dgst -sha256 -hmac`, match the server's signatures."""

import base64
import re
from pathlib import Path

import pytest

from wukong.config.token_keys import load_token_keys
from wukong.dispatch.login import Login
from wukong.dispatch.signed_tokens import verify_token
from wukong.webhook.signature import ID, TIMESTAMP, signed_headers

pytestmark = pytest.mark.parametrize("folder", ["docs", "docs/zh"])


def read_vector(page: str) -> dict[str, str]:
    (block,) = re.findall(r"```text\n(Secret: [^`]+)```", (Path(__file__).parents[1] / page).read_text())
    return dict(line.split(": ", 1) for line in block.splitlines())


def test_the_server_signs_a_request_as_the_manual_shows(folder: str) -> None:
    vector = read_vector(f"{folder}/webhooks.md")
    secret, body = vector.pop("Secret"), vector.pop("Body")
    assert signed_headers(secret, int(vector[TIMESTAMP]), vector[ID], body.encode()) == vector


def test_the_server_accepts_the_token_of_the_manual_before_it_expires(folder: str) -> None:
    vector = read_vector(f"{folder}/connecting.md")
    parts = [base64.urlsafe_b64decode(part + "==").decode() for part in vector["Token"].split(".")[:2]]
    assert parts == [vector["Header"], vector["Claims"]]
    login = Login("alice", 1, "device", vector["Token"], 5, True, ("127.0.0.1", 1))
    assert verify_token(login, load_token_keys([vector["Secret"]], [])[0], (), 1_699_999_000).level == 2
