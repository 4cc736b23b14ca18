"""Webhook process of a node: makes the HTTP requests, so that they take no time from the thread that stores messages.

The node supervises it in process_client.py. It receives finished and signed requests, and has no state that must
survive it.
"""

import asyncio

import uvloop

from wukong import tls
from wukong.util import process
from wukong.util.child import Parent
from wukong.util.tasks import TaskSet
from wukong.webhook.messages import AddBackEnd, Post, ReloadCertificates, Result, ToProcess
from wukong.webhook.transport import DeliveryFailed, HttpTransport, Outcome


async def _post(transport: HttpTransport, request: Post, node: Parent[ToProcess]) -> None:
    try:
        await transport.post(request.event, request.body, request.headers)
    except DeliveryFailed as failure:
        node.send(Result(request.number, failure.outcome, str(failure)))
    except Exception as error:
        # From a library, for example for an invalid host name.
        node.send(Result(request.number, Outcome.UNREACHABLE, type(error).__name__))
    else:
        node.send(Result(request.number))


async def _serve() -> None:
    transports: list[HttpTransport] = []
    requests = TaskSet()

    def handle_message(message: ToProcess) -> None:
        match message:
            case Post():
                requests.start(_post(transports[message.back_end], message, node))
            case AddBackEnd(address, connections):
                transports.append(HttpTransport(address, connections=connections))
            case ReloadCertificates():
                tls.reload_certificates()

    # There is one small result for each request, and the node limits the requests.
    node: Parent[ToProcess] = Parent(ToProcess, handle_message)
    process.freeze_startup_objects()
    await node.connect()
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(_serve())
