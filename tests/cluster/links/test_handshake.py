"""The handshake without sockets: valid and manipulated ones."""

import random
from collections.abc import Callable
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from wukong.cluster.links import handshake
from wukong.cluster.links.handshake import DialerHandshake, HandshakeRefused, Keys, ListenerHandshake, RefusalReason

SECRET = b"correct horse battery staple"


def dialing(node: int = 1, target: int = 2, secret: bytes = SECRET, nonce: bytes | None = None) -> DialerHandshake:
    return DialerHandshake(secrets=[secret], node=node, target=target, nonce=nonce or random.randbytes(32))


def answering(node: int = 2, secret: bytes = SECRET, nonce: bytes | None = None) -> ListenerHandshake:
    return ListenerHandshake(secrets=[secret], node=node, nonce=nonce or random.randbytes(32))


Change = Callable[[str, bytes], bytes]


def run_handshake(
    dialer: DialerHandshake, listener: ListenerHandshake, change: Change = lambda step, data: data
) -> list[bytes]:
    """Run a handshake and return all frames. Raises HandshakeRefused from the end that refuses first."""
    frames = [dialer.hello]
    frames.append(listener.receive(change("hello", frames[-1])))
    frames.append(dialer.receive(change("challenge", frames[-1])))
    assert listener.receive(change("proof", frames[-1])) == b""
    frames.append(listener.welcome)
    assert dialer.receive(change("welcome", frames[-1])) == b""
    return frames


def refused(function: Callable[..., object], *arguments: object) -> HandshakeRefused:
    with pytest.raises(HandshakeRefused) as caught:
        function(*arguments)
    return caught.value


@pytest.mark.parametrize("secret", [SECRET, b""])
def test_two_nodes_with_the_same_secret_derive_the_same_keys(secret: bytes) -> None:
    dialer, listener = dialing(secret=secret), answering(secret=secret)
    frames = run_handshake(dialer, listener)
    assert listener.peer == 1
    assert dialer.keys == listener.keys
    assert isinstance(dialer.keys, Keys)
    assert dialer.keys.dialer != dialer.keys.listener
    assert max(map(len, frames)) <= handshake.FRAME_LIMIT_BYTES // 2


def test_keys_differ_between_connections_and_depend_on_both_nonces() -> None:
    keys = set()
    for one, two in ((b"a", b"b"), (b"a", b"c"), (b"d", b"b"), (b"b", b"a")):
        dialer = dialing(nonce=one * 32)
        run_handshake(dialer, answering(nonce=two * 32))
        assert dialer.keys is not None
        keys.update(dialer.keys)
    assert len(keys) == 8


def test_no_keys_are_available_before_the_proof() -> None:
    dialer, listener = dialing(), answering()
    challenge = listener.receive(dialer.hello)
    assert (listener.peer, listener.keys, dialer.keys) == (0, None, None)
    listener.receive(dialer.receive(challenge))
    assert dialer.keys is None
    assert listener.keys is not None


def test_a_dialer_with_another_secret_gets_no_data_to_guess_the_secret() -> None:
    dialer, listener = dialing(secret=b"guess"), answering()
    fault = refused(run_handshake, dialer, listener)
    assert (fault.reason, fault.by_peer) == (RefusalReason.PROOF, False)
    assert listener.keys is None
    refusal = refused(dialer.receive, fault.answer)
    assert (refusal.reason, refusal.by_peer) == (RefusalReason.PROOF, True)
    # magic, step, version and reason: no proof
    assert len(fault.answer) == 7


def test_a_listener_that_does_not_know_the_secret_is_refused() -> None:
    dialer = dialing()
    forged = answering(secret=b"guess")
    challenge = forged.receive(dialer.hello)
    dialer.receive(challenge)
    proof = handshake._derive(b"guess", dialer.hello, challenge).listener_proof
    assert refused(dialer.receive, b"WKIL\x04\x01" + proof).reason is RefusalReason.PROOF
    assert dialer.keys is None


@pytest.mark.slow
@pytest.mark.parametrize("step", ["hello", "challenge", "proof", "welcome"])
def test_a_handshake_with_a_changed_bit_yields_no_keys(step: str) -> None:
    sizes = {"hello": 43, "challenge": 41, "proof": 38, "welcome": 38}
    for bit in range(8 * sizes[step]):

        def flip(at: str, data: bytes, bit: int = bit) -> bytes:
            assert at != step or len(data) == sizes[step]
            if at == step:
                flipped = bytearray(data)
                flipped[bit // 8] ^= 1 << bit % 8
                return bytes(flipped)
            return data

        dialer, listener = dialing(), answering()
        refused(run_handshake, dialer, listener, flip)
        assert dialer.keys is None
        assert listener.keys is None or step == "welcome"


def test_a_replayed_handshake_is_refused() -> None:
    frames = run_handshake(dialing(), answering())
    again = answering()
    again.receive(frames[0])
    assert refused(again.receive, frames[2]).reason is RefusalReason.PROOF
    late = dialing()
    late.receive(frames[1])
    assert refused(late.receive, frames[3]).reason is RefusalReason.PROOF


def test_a_proof_is_valid_for_one_end_only() -> None:
    dialer, listener = dialing(), answering()
    proof = dialer.receive(listener.receive(dialer.hello))
    mirrored = bytearray(proof)
    mirrored[4] = 4  # a WELCOME with the dialer's proof
    assert refused(dialer.receive, bytes(mirrored)).reason is RefusalReason.PROOF


def test_a_reflected_handshake_is_refused() -> None:
    # The attacker controls the address of node 2, and forwards to node 1's own listener, posing as node 2.
    dialer, listener = dialing(node=1, target=2), answering(node=1)
    assert refused(listener.receive, dialer.hello).reason is RefusalReason.IDENTITY
    posing = bytearray(dialer.hello)
    posing[7:11] = b"\0\x02\0\x01"
    listener = answering(node=1)
    challenge = bytearray(listener.receive(bytes(posing)))
    challenge[7:9] = b"\0\x02"
    proof = dialer.receive(bytes(challenge))
    assert refused(listener.receive, proof).reason is RefusalReason.PROOF


def test_a_handshake_with_the_wrong_node_is_refused_by_both_ends() -> None:
    dialer, listener = dialing(target=2), answering(node=3)
    fault = refused(listener.receive, dialer.hello)
    assert fault.reason is RefusalReason.IDENTITY
    assert refused(dialer.receive, fault.answer).by_peer
    # The same, with the id changed.
    honest = answering(node=3)
    challenge = honest.receive(dialing(node=1, target=3).hello)
    assert refused(dialing(target=2).receive, challenge).reason is RefusalReason.IDENTITY


def test_this_nodes_own_id_is_refused() -> None:
    assert refused(answering(node=2).receive, dialing(node=2, target=2).hello).reason is RefusalReason.IDENTITY


@pytest.mark.parametrize("node", [0, 1_024, 65_535])
def test_an_invalid_node_id_is_refused(node: int) -> None:
    assert refused(answering().receive, dialing(node=node).hello).reason is RefusalReason.MALFORMED


def test_another_major_version_is_reported_on_both_sides() -> None:
    newer = bytearray(dialing().hello)
    newer[5] = 9
    # Additional fields of a newer version.
    for hello in (bytes(newer), bytes(newer[:6]), bytes(newer) + bytes(50)):
        fault = refused(answering().receive, hello)
        assert fault.reason is RefusalReason.VERSION
        assert str(fault) == (
            "a connecting node uses cluster protocol version 9, but this node uses version 1; "
            "run the same Wukong version on both"
        )
    refusal = refused(dialing().receive, fault.answer[:5] + b"\x09" + fault.answer[6:])
    assert (refusal.reason, refusal.by_peer) == (RefusalReason.VERSION, True)
    assert str(refusal) == (
        "the peer uses cluster protocol version 9, but this node uses version 1; run the same Wukong version on both"
    )


def test_a_newer_minor_version_may_append_fields() -> None:
    dialer, listener = dialing(), answering()
    dialer.hello += b"more"
    run_handshake(dialer, listener)
    assert dialer.keys == listener.keys


def test_unexpected_handshake_frames_are_refused() -> None:
    frames = run_handshake(dialing(), answering())
    for index in (1, 2, 3):
        assert refused(answering().receive, frames[index]).reason is RefusalReason.MALFORMED
    for index in (0, 2, 3):
        assert refused(dialing().receive, frames[index]).reason is RefusalReason.MALFORMED
    listener = answering()
    listener.receive(frames[0])
    assert refused(listener.receive, frames[0]).reason is RefusalReason.MALFORMED


@settings(max_examples=200)
@given(st.binary(max_size=128), st.booleans())
def test_random_bytes_only_raise_a_refusal(data: bytes, with_magic: bool) -> None:
    data = b"WKIL" + data if with_magic else data
    for side in (dialing(), answering()):
        before = side.keys
        with suppress(HandshakeRefused):
            side.receive(data)
        assert side.keys is before is None


OTHER, THIRD = b"the secret that comes next", b"one that is known here alone"


@pytest.mark.parametrize(
    ("here", "there"),
    [
        ([OTHER, SECRET], [SECRET]),
        ([SECRET], [OTHER, SECRET]),
        ([OTHER, SECRET], [SECRET, OTHER]),
        ([OTHER, THIRD, SECRET, THIRD], [SECRET]),
    ],
)
def test_nodes_with_one_common_secret_derive_the_same_keys(here: list[bytes], there: list[bytes]) -> None:
    dialer = DialerHandshake(secrets=here, node=1, target=2, nonce=random.randbytes(32))
    listener = ListenerHandshake(secrets=there, node=2, nonce=random.randbytes(32))
    assert max(map(len, run_handshake(dialer, listener))) <= handshake.FRAME_LIMIT_BYTES
    assert dialer.keys == listener.keys
    assert dialer.secret == listener.secret
    assert dialer.secret in {*here} & {*there}


def test_nodes_without_a_common_secret_refuse_each_other() -> None:
    dialer = DialerHandshake(secrets=[OTHER, THIRD], node=1, target=2, nonce=random.randbytes(32))
    listener = ListenerHandshake(secrets=[SECRET, b""], node=2, nonce=random.randbytes(32))
    assert refused(run_handshake, dialer, listener).reason is RefusalReason.PROOF
    assert (listener.peer, listener.keys, listener.secret) == (0, None, b"")
