"""Mutual authentication of two nodes with a shared secret, and derivation of the connection's keys.

No I/O here: bytes in, bytes and keys out.

    dialer                                    listener
    HELLO version, from, to, nonce    ──►
                                      ◄──    CHALLENGE version, node, nonce
    PROOF                             ──►
                                      ◄──    WELCOME proof

    root      HMAC-SHA256(secret, label | HELLO | CHALLENGE)
    proofs    HMAC-SHA256(root, "dialer proof" / "listener proof")
    keys      HMAC-SHA256(root, "dialer frames" / "listener frames")

The proofs cover the versions, nonces, both node ids and the direction, so a proof is valid for one connection and one
end of it. The dialer proves itself first: a client that merely connects gets no data with which to guess the secret
offline.

While a secret is being replaced, nodes have several. PROOF then carries one proof per secret of the dialer, up to
PROOFS_LIMIT, and the listener uses the first one that it also has. A front can have one secret more, so a
refused dialer tries another secret first the next time.

The HELLO of a front ends with FRONT, and the secret is then one derived from the cluster's secret (`front_secret`), so
a front cannot pose as a node. REFUSED may replace any answer of the listener. It is not authenticated and only serves
the dialer's log. The first six bytes of HELLO and REFUSED (magic, step, major version) are the same in every version.
"""

import hmac
import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from wukong.errors import ProtocolError
from wukong.limits import MAX_NODE_ID

MAJOR = 1
MINOR = 0
NONCE_BYTES = 32
_PROOF_BYTES = 32
PROOFS_LIMIT = 3
FRAME_LIMIT_BYTES = 128
"""Enough for PROOFS_LIMIT proofs, and more than twice the size of any other frame: later minor versions may append to
HELLO and CHALLENGE."""

FRONT = b"front"
_MAGIC = b"WKIL"
_HELLO, _CHALLENGE, _PROOF, _WELCOME, _REFUSED = range(1, 6)
_Start = struct.Struct(">4sBB")  # magic, step, major version
_Hello = struct.Struct(">4sBBBHH32s")  # + minor version, from, to, nonce
_Challenge = struct.Struct(">4sBBBH32s")  # + minor version, node, nonce
_Proven = struct.Struct(">4sBB32s")  # + proof
_Refused = struct.Struct(">4sBBB")  # + reason


class RefusalReason(IntEnum):
    """Why a handshake failed. Lower-case names are parts of metric names."""

    MALFORMED = 1
    VERSION = 2
    IDENTITY = 3
    """The address belongs to another node, or both nodes have the same id."""
    PROOF = 4
    STRANGER = 5
    """The node is not known, or fronts are not accepted."""


class HandshakeRefused(ProtocolError):
    """Raised when a handshake fails, at either end.

    answer: frame to send before closing the connection, may be empty. by_peer: the other end has reported the reason.
    """

    def __init__(self, reason: RefusalReason, text: str, *, answer: bytes = b"", by_peer: bool = False) -> None:
        super().__init__(text)
        self.reason = reason
        self.answer = answer
        self.by_peer = by_peer


class Keys(NamedTuple):
    """Encryption keys of one connection, by sender."""

    dialer: bytes
    listener: bytes


class _Derived(NamedTuple):
    secret: bytes
    dialer_proof: bytes
    listener_proof: bytes
    keys: Keys


def front_secret(secret: bytes) -> bytes:
    """Derive the secret for fronts, which may be configured there instead of the cluster's secret. Printable text."""
    return hmac.digest(secret, b"front", "sha256").hex().encode()


def secrets_of_front(configured: Sequence[str]) -> list[str]:
    """List the secrets that a front tries. Each configured one, present or old, may already be derived for fronts."""
    present, *old = configured or [""]
    return [present, *(front_secret(secret.encode()).decode() for secret in (present, *old)), *old]


def refusal(reason: RefusalReason) -> bytes:
    return _Refused.pack(_MAGIC, _REFUSED, MAJOR, reason)


def _derive(secret: bytes, hello: bytes, challenge: bytes) -> _Derived:
    # Include the lengths, so that no other pair of frames results in the same input.
    lengths = struct.pack(">HH", len(hello), len(challenge))
    root = hmac.digest(secret, b"wukong links" + lengths + hello + challenge, "sha256")
    dialer_proof, listener_proof, dialer_key, listener_key = (
        hmac.digest(root, label, "sha256")
        for label in (b"dialer proof", b"listener proof", b"dialer frames", b"listener frames")
    )
    return _Derived(secret, dialer_proof, listener_proof, Keys(dialer_key, listener_key))


def _step_of(frame: bytes) -> tuple[int, int]:
    """Read the step number and the major version from a received handshake frame."""
    if len(frame) < _Start.size:
        raise HandshakeRefused(
            RefusalReason.MALFORMED, "the peer's handshake frame is too short for Wukong's cluster protocol"
        )
    magic, step, major = _Start.unpack_from(frame)
    if magic != _MAGIC:
        raise HandshakeRefused(
            RefusalReason.MALFORMED,
            "the peer does not use Wukong's cluster protocol, so it is probably not a Wukong node",
        )
    return step, major


def _fields(layout: struct.Struct, frame: bytes) -> tuple[Any, ...]:  # any: mypy cannot read the layout
    """Unpack the fields of a received handshake frame. Raises HandshakeRefused if it is too short."""
    if len(frame) < layout.size:
        raise HandshakeRefused(
            RefusalReason.MALFORMED, "the peer's handshake frame is too short for Wukong's cluster protocol"
        )
    return layout.unpack_from(frame)


class DialerHandshake:
    """Authentication by the node that opens a connection.

    secrets: accepted secrets, at least one. nonce: NONCE_BYTES from the system's random source, used only once. role:
    FRONT, or empty for a node.
    """

    def __init__(self, *, secrets: Sequence[bytes], node: int, target: int, nonce: bytes, role: bytes = b"") -> None:
        self.target = target
        self.keys: Keys | None = None
        """Set when the target is authenticated. `secret` is then the secret that both ends have."""
        self.secret = b""
        self._secrets = secrets[:PROOFS_LIMIT]
        self.hello = _Hello.pack(_MAGIC, _HELLO, MAJOR, MINOR, node, target, nonce) + role
        self._derived: list[_Derived] = []

    def receive(self, frame: bytes) -> bytes:
        """Process a handshake frame of the other end, and return the next frame to send, which may be empty.

        Raises HandshakeRefused, which ends the handshake."""
        step, major = _step_of(frame)
        if step == _REFUSED:
            raise self._refused(frame, major)
        if major != MAJOR:
            raise HandshakeRefused(
                RefusalReason.VERSION,
                f"the peer uses cluster protocol version {major}, but this node uses version {MAJOR}; run the same "
                "Wukong version on both",
            )
        if step == _CHALLENGE and not self._derived:
            node = _fields(_Challenge, frame)[4]
            if node != self.target:
                raise HandshakeRefused(
                    RefusalReason.IDENTITY,
                    f"the address belongs to node {node}, but node {self.target} was expected there; check "
                    "cluster.initNodes",
                )
            self._derived = [_derive(secret, self.hello, frame) for secret in self._secrets]
            return _Start.pack(_MAGIC, _PROOF, MAJOR) + b"".join(derived.dialer_proof for derived in self._derived)
        if step == _WELCOME and self._derived and self.keys is None:
            proof = _fields(_Proven, frame)[3]
            common = [derived for derived in self._derived if hmac.compare_digest(proof, derived.listener_proof)]
            if not common:
                raise HandshakeRefused(
                    RefusalReason.PROOF, "peer has another cluster.secret; set the same secret on every node"
                )
            self.secret, self.keys = common[0].secret, common[0].keys
            return b""
        raise HandshakeRefused(
            RefusalReason.MALFORMED, "the peer sent a handshake frame of an unknown type or in the wrong order"
        )

    def _refused(self, frame: bytes, major: int) -> HandshakeRefused:
        if major != MAJOR:
            text = (
                f"the peer uses cluster protocol version {major}, but this node uses version {MAJOR}; run the same "
                "Wukong version on both"
            )
            return HandshakeRefused(RefusalReason.VERSION, text, by_peer=True)
        code = _fields(_Refused, frame)[3]
        texts = {
            RefusalReason.VERSION: "peer uses another cluster protocol version; run the same Wukong version on both",
            RefusalReason.IDENTITY: "peer is not the expected node, or has the same cluster.nodeId as this node",
            RefusalReason.PROOF: "peer has another cluster.secret; set the same secret on every node",
            RefusalReason.STRANGER: "peer does not know this node, or accepts no fronts",
        }
        reason = RefusalReason(code) if code in set(RefusalReason) else RefusalReason.MALFORMED
        return HandshakeRefused(
            reason, texts.get(reason, "peer does not understand this node's handshake"), by_peer=True
        )


class ListenerHandshake:
    """Authentication by the node that accepts a connection. Parameters are as in DialerHandshake.

    After PROOF, `peer` is the authenticated node and `keys` are set. The caller decides whether to admit it, and sends
    `welcome` or a `refusal`.
    """

    def __init__(self, *, secrets: Sequence[bytes], node: int, nonce: bytes) -> None:
        self.peer = 0
        self.claimed_node = 0
        """Node id that the dialer claims, not authenticated yet."""
        self.keys: Keys | None = None
        self.secret = b""
        self.is_front = False
        self.welcome = b""
        self._secrets = secrets
        self._node = node
        self._nonce = nonce
        self._derived: list[_Derived] = []

    def receive(self, frame: bytes) -> bytes:
        """Process a handshake frame of the other end, and return the next frame to send, which may be empty.

        Raises HandshakeRefused, which ends the handshake."""
        step, major = _step_of(frame)
        if major != MAJOR:
            text = (
                f"a connecting node uses cluster protocol version {major}, but this node uses version {MAJOR}; run the "
                "same Wukong version on both"
            )
            raise HandshakeRefused(RefusalReason.VERSION, text, answer=refusal(RefusalReason.VERSION))
        if step == _HELLO and not self._derived:
            return self._challenge(frame)
        if step == _PROOF and self._derived and self.keys is None:
            _fields(_Proven, frame)
            proofs = [frame[at : at + _PROOF_BYTES] for at in range(_Start.size, len(frame), _PROOF_BYTES)]
            common = [
                derived
                for derived in self._derived
                for proof in proofs
                if hmac.compare_digest(proof, derived.dialer_proof)
            ]
            if not common:
                text = (
                    f"a node that claims to be node {self.claimed_node} has another cluster.secret; set the same "
                    "secret on every node"
                )
                raise HandshakeRefused(RefusalReason.PROOF, text, answer=refusal(RefusalReason.PROOF))
            self.peer, self.secret, self.keys = self.claimed_node, common[0].secret, common[0].keys
            self.welcome = _Proven.pack(_MAGIC, _WELCOME, MAJOR, common[0].listener_proof)
            return b""
        raise HandshakeRefused(
            RefusalReason.MALFORMED, "the peer sent a handshake frame of an unknown type or in the wrong order"
        )

    def _challenge(self, hello: bytes) -> bytes:
        _, _, _, _, sender, target, _ = _fields(_Hello, hello)
        if target != self._node:
            text = f"a node that claims to be node {sender} expected node {target} here, but this is node {self._node}"
            raise HandshakeRefused(RefusalReason.IDENTITY, text, answer=refusal(RefusalReason.IDENTITY))
        if sender == self._node:
            text = f"another node has this node's id {sender}; give each node its own cluster.nodeId"
            raise HandshakeRefused(RefusalReason.IDENTITY, text, answer=refusal(RefusalReason.IDENTITY))
        if not 0 < sender <= MAX_NODE_ID:
            raise HandshakeRefused(
                RefusalReason.MALFORMED, f"the peer's node id must be from 1 to {MAX_NODE_ID}, not {sender}"
            )
        self.claimed_node = sender
        challenge = _Challenge.pack(_MAGIC, _CHALLENGE, MAJOR, MINOR, self._node, self._nonce)
        self.is_front = hello[_Hello.size :] == FRONT
        self._derived = [
            _derive(front_secret(secret) if self.is_front else secret, hello, challenge)._replace(secret=secret)
            for secret in self._secrets
        ]
        return challenge
