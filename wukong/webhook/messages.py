"""Messages between a node and its webhook process."""

import msgspec

from wukong.webhook.transport import Outcome


class _Message(msgspec.Struct, array_like=True, tag=True, gc=False):
    pass


class AddBackEnd(_Message):
    """Names a back end. Its number is the count of those that were added before."""

    address: str
    connections: int


class Post(_Message):
    """Asks for one webhook request, which `Result` answers."""

    number: int
    back_end: int
    event: str
    body: bytes
    headers: dict[str, str]


class ReloadCertificates(_Message):
    """Asks the process to trust the certificate authorities that were installed since its start."""


class Result(_Message):
    number: int
    outcome: Outcome = Outcome.DELIVERED
    error: str = ""


ToProcess = AddBackEnd | Post | ReloadCertificates
