import random
from base64 import b64decode, b64encode, encodebytes
from typing import Any

import pytest
from cryptography.hazmat.primitives import ciphers as library
from cryptography.hazmat.primitives import padding
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers import algorithms, modes
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.protocol.cases import packet_of, rows, vectors
from wukong.protocol.crypto import (
    Cipher,
    ClientHandshake,
    ClientKeyError,
    KeyAgreementError,
    PayloadError,
    accept_client_key,
    derive_key,
    encrypted_size_bytes,
    make_salt,
    public_key_text,
    recv_signed_text,
    send_signed_text,
)
from wukong.protocol.packets import Recv, Send

KEY = b"eac8976b0c2798dc"
IV = b"abcdefghijklmnop"
SALT = IV.decode()
SIGNED_ROWS = [row for row in rows() if "sign_text" in row["fields"]]


def raw_cbc(key: bytes, iv: bytes, padded: bytes) -> bytes:
    """Reference encryption with a new cipher context."""
    encryptor = library.Cipher(algorithms.AES(key), modes.CBC(iv)).encryptor()
    return encryptor.update(padded) + encryptor.finalize()


def private_key(hex_text: str) -> X25519PrivateKey:
    return X25519PrivateKey.from_private_bytes(bytes.fromhex(hex_text))


# Payloads and keys ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("row", vectors()["ciphers"], ids=lambda row: f"{row['producer']}-{row['plaintext'][:12]}")
def test_payloads_are_encrypted_as_in_the_sdks(row: dict[str, str]) -> None:
    cipher = Cipher(row["aes_key_ascii"].encode(), row["aes_iv_ascii"].encode())
    plain = row["plaintext"].encode()
    wire = row["ciphertext_base64"].encode()
    for _ in range(3):  # the reused cipher context restarts from the fixed IV
        assert cipher.encrypt(plain) == wire
        assert cipher.decrypt(wire) == plain


@pytest.mark.parametrize("row", SIGNED_ROWS, ids=lambda row: row["id"])
def test_signatures_match_those_of_the_sdks(row: dict[str, Any]) -> None:
    cipher = Cipher(row["aes_key_ascii"].encode(), row["aes_iv_ascii"].encode())
    packet = packet_of(row)
    if isinstance(packet, Send):
        text = send_signed_text(
            packet.client_seq, packet.client_msg_no, packet.channel_id, packet.channel_type, packet.payload
        )
    else:
        assert isinstance(packet, Recv)
        text = recv_signed_text(packet) + packet.payload
    assert text.decode() == row["fields"]["sign_text"]
    assert cipher.sign(text).decode() == packet.msg_key
    assert cipher.decrypt(packet.payload) == row["fields"]["plaintext"].encode()
    assert cipher.encrypt(row["fields"]["plaintext"].encode()) == packet.payload


@given(st.lists(st.tuples(st.sampled_from(["encrypt", "sign", "decrypt"]), st.binary(max_size=100)), max_size=12))
@settings(max_examples=80)
def test_every_message_is_encrypted_from_the_same_iv_whatever_came_before(work: list[tuple[str, bytes]]) -> None:
    cipher = Cipher(KEY, IV)
    for action, plain in work:
        padder = padding.PKCS7(128).padder()
        encrypted = b64encode(raw_cbc(KEY, IV, padder.update(plain) + padder.finalize()))
        if action == "encrypt":
            assert cipher.encrypt(plain) == encrypted
        elif action == "decrypt":
            assert cipher.decrypt(encrypted) == plain
        else:
            assert cipher.sign(plain) == Cipher(KEY, IV).sign(plain)


@given(st.binary(max_size=400))
def test_encrypted_size_bytes_matches_the_encrypted_payload(plain: bytes) -> None:
    assert len(Cipher(KEY, IV).encrypt(plain)) == encrypted_size_bytes(len(plain))


def test_an_unused_cipher_has_no_contexts() -> None:
    cipher = Cipher(KEY, IV)
    assert cipher._encrypt is None
    assert cipher._decrypt is None
    cipher.encrypt(b"x")
    assert cipher._encrypt is not None
    assert cipher._decrypt is None


@pytest.mark.parametrize(
    ("what", "wire"),
    [
        ("no base64", b"hello world!"),
        ("no padding of the base64", Cipher(KEY, IV).encrypt(b"text").rstrip(b"=")),
        ("a blank in the base64", b" " + Cipher(KEY, IV).encrypt(b"text")),
        ("text behind the base64", Cipher(KEY, IV).encrypt(b"text") + b"AAAA"),
        ("nothing", b""),
        ("half a block", b64encode(bytes(8))),
        ("a block and a half", b64encode(bytes(24))),
        ("padding of zero", b64encode(raw_cbc(KEY, IV, bytes(16)))),
        ("padding of seventeen", b64encode(raw_cbc(KEY, IV, bytes(15) + b"\x11"))),
        ("padding whose bytes differ", b64encode(raw_cbc(KEY, IV, bytes(13) + b"\x02\x03\x03"))),
        ("padding longer than the text", b64encode(raw_cbc(KEY, IV, bytes(15) + b"\x10"))),
        ("another key", Cipher(b"0123456789abcdef", IV).encrypt(b"text")),
    ],
)
def test_an_undecryptable_payload_raises_an_error_and_the_next_one_works(what: str, wire: bytes) -> None:
    cipher = Cipher(KEY, IV)
    with pytest.raises(PayloadError):
        cipher.decrypt(wire)
    assert cipher.decrypt(cipher.encrypt(b"the next one")) == b"the next one"


def test_payloads_and_keys_may_contain_line_breaks() -> None:
    cipher = Cipher(KEY, IV)
    plain = b"x" * 100
    assert cipher.decrypt(encodebytes(b64decode(cipher.encrypt(plain)))) == plain
    client = ClientHandshake()
    assert accept_client_key(client.client_key + "\n", salt=SALT).salt == SALT


@pytest.mark.parametrize(("key", "iv"), [(b"short", IV), (KEY, b"short"), (KEY * 2, IV), (KEY, IV + b"x")])
def test_keys_and_ivs_of_another_length_are_refused(key: bytes, iv: bytes) -> None:
    with pytest.raises(ValueError, match="must be 16 bytes each"):
        Cipher(key, iv)


# Key agreement -------------------------------------------------------------------------------------------------------

HANDSHAKES = vectors()["handshakes"]
HANDSHAKE_IDS = [f"{row['producer']}-{row['version']}-{index}" for index, row in enumerate(HANDSHAKES)]


@pytest.mark.parametrize("row", HANDSHAKES, ids=HANDSHAKE_IDS)
def test_both_sides_of_a_recorded_handshake_derive_the_recorded_key(row: dict[str, Any]) -> None:
    server = private_key(row["server_private_hex"])
    client = private_key(row["client_private_hex"])
    assert public_key_text(server) == row["server_public_base64"]
    assert public_key_text(client) == row["client_public_base64"]
    assert derive_key(bytes.fromhex(row["shared_secret_hex"])) == row["aes_key_ascii"].encode()

    handshake = accept_client_key(row["client_public_base64"], salt=row["aes_iv_ascii"], private=server)
    assert handshake.server_key == row["server_public_base64"]
    assert handshake.salt == row["aes_iv_ascii"]
    theirs = ClientHandshake(client)
    assert theirs.client_key == row["client_public_base64"]
    client_cipher = theirs.finish(handshake.server_key, handshake.salt)
    assert client_cipher is not None
    recorded = Cipher(row["aes_key_ascii"].encode(), row["aes_iv_ascii"].encode())
    assert recorded.encrypt(b"text") == handshake.cipher.encrypt(b"text") == client_cipher.encrypt(b"text")


def test_a_key_pair_is_generated_if_none_is_given() -> None:
    client = ClientHandshake()
    first = accept_client_key(client.client_key, salt=SALT)
    second = accept_client_key(client.client_key, salt=SALT)
    assert first.server_key != second.server_key
    assert ClientHandshake().client_key != client.client_key
    cipher = client.finish(first.server_key, first.salt)
    assert cipher is not None
    assert cipher.decrypt(first.cipher.encrypt(b"text")) == b"text"


@pytest.mark.parametrize(
    ("what", "client_key", "reason"),
    [
        ("empty", "", 21),
        ("not base64", "!!!!", 2),
        ("not ASCII", "\u4f60\u597d", 2),
        ("without padding", b64encode(bytes(range(32))).decode().rstrip("="), 2),
        ("31 bytes", b64encode(bytes(31)).decode(), 2),
        ("low order: zero", b64encode(bytes(32)).decode(), 2),
        ("low order: one", b64encode(b"\x01" + bytes(31)).decode(), 2),
    ],
)
def test_invalid_client_keys_have_a_reason(what: str, client_key: str, reason: int) -> None:
    with pytest.raises(ClientKeyError) as caught:
        accept_client_key(client_key, salt=SALT)
    assert caught.value.reason == reason


# Low-order points (RFC 7748, 6.1): the shared secret is zero. The first five are smaller than the prime.
PRIME = 2**255 - 19
LOW_ORDER = [
    0,
    1,
    PRIME - 1,
    325606250916557431795983626356110631294008115727848805560023387167927233504,
    39382357235489614581723060781553021112529911719440698176882885853963445705823,
    PRIME,
    PRIME + 1,
]


@given(st.sampled_from(LOW_ORDER) | st.integers(0, 2**255 - 1), st.booleans(), st.sampled_from([0, 0, 0, 1, 2]))
def test_low_order_client_keys_are_refused_at_the_login(number: int, has_highest_bit: bool, beside: int) -> None:
    """LazyCipher computes the key after the login, when it is too late to refuse it."""
    number = (number + beside) % 2**255 | has_highest_bit << 255
    public = number.to_bytes(32, "little")
    private = private_key("11" * 32)
    try:
        secret = private.exchange(X25519PublicKey.from_public_bytes(public))
    except ValueError:
        with pytest.raises(ClientKeyError):
            accept_client_key(b64encode(public).decode(), salt=SALT, private=private)
    else:
        cipher = accept_client_key(b64encode(public).decode(), salt=SALT, private=private).cipher
        assert (cipher.key, cipher.iv) == (derive_key(secret), IV)


def test_a_key_is_computed_once_and_the_private_key_released() -> None:
    cipher = accept_client_key(ClientHandshake().client_key, salt=SALT).cipher
    assert not hasattr(cipher, "nothing")
    key = cipher.key
    assert cipher.key is key
    assert not hasattr(cipher, "_private")


def test_extra_bytes_of_a_client_key_are_ignored() -> None:
    client = ClientHandshake()
    longer = b64encode(b64decode(client.client_key) + b"more").decode()
    handshake = accept_client_key(longer, salt=SALT)
    cipher = client.finish(handshake.server_key, handshake.salt)
    assert cipher is not None
    assert cipher.encrypt(b"text") == handshake.cipher.encrypt(b"text")


@pytest.mark.parametrize("salt", ["", "short", "a" * 17, "\u4f60" * 16])
def test_a_server_salt_must_have_16_characters(salt: str) -> None:
    with pytest.raises(ValueError, match="16 ASCII"):
        accept_client_key(ClientHandshake().client_key, salt=salt)


def test_a_client_accepts_a_server_without_encryption_and_refuses_invalid_keys() -> None:
    client = ClientHandshake()
    server = accept_client_key(client.client_key, salt=SALT)
    assert client.finish("", "") is None
    assert client.finish(server.server_key, SALT + "more") is not None
    for server_key, salt in [("!!!", SALT), (server.server_key, "short"), (server.server_key, "\u4f60" * 16)]:
        with pytest.raises(KeyAgreementError):
            client.finish(server_key, salt)


def test_a_salt_has_16_letters_and_digits() -> None:
    rng = random.Random(7)
    salts = {make_salt(rng.randbytes(16)) for _ in range(200)}
    assert len(salts) == 200
    assert all(len(salt) == 16 and salt.isascii() and salt.isalnum() for salt in salts)
    assert make_salt(b"\xff" * 16) == make_salt(b"\xff" * 16)
    with pytest.raises(ValueError, match="requires 16 random bytes"):
        make_salt(b"\xff" * 15)
