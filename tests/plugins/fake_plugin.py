"""A fake plugin for tests, as a Python program that `install_fake_plugin` writes.

It does what the payload {"do": ...} of a message asks for, and writes what it was told into a file beside it. Like
WuKongIM's word filter, it allows every message until its setup has ended or its configuration is updated.
"""

import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]

_PROGRAM = """\
#!{python}
import sys
sys.path.insert(0, {root!r})
from tests.plugins.fake_plugin import main
main({no!r}, {methods!r}, {priority!r}, {settings!r})
"""

METHODS = ("Send", "PersistAfter", "Receive", "Route")


def install_fake_plugin(
    folder: Path,
    no: str = "probe",
    *,
    file: str = "",
    methods: tuple[str, ...] = METHODS,
    priority: int = 1,
    **settings: object,
) -> Path:
    """Write the program into the plugins' directory.

    `settings` are `setup_s` and `stop_s`, the durations of setup and stop, and `fields` of the configuration, as
    (name, type). `ready_line` is "never" or "early", which is before the start request, as after a slow constructor.
    The setup doesn't end while the directory contains a file named `hold`, and neither does an update of the
    configuration that contains "slow". An update that contains "reject" fails.
    """
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"{file or no}.wkp"
    new = path.with_suffix(".new")
    text = _PROGRAM.format(
        python=sys.executable, root=str(ROOT), no=no, methods=methods, priority=priority, settings=settings
    )
    new.write_text(text)
    new.chmod(0o755)
    new.rename(path)
    return path


def recorded_lines(folder: Path, no: str = "probe") -> list[str]:
    """Read what the plugin recorded: an event and its details on each line."""
    path = folder / f"{no}.told"
    return path.read_text().splitlines() if path.exists() else []


def main(no: str, methods: tuple[str, ...], priority: int, settings: dict[str, object]) -> None:
    import argparse
    import contextlib
    import json
    import os
    import socket
    import threading
    import time

    from wukong.plugins import framing, schema
    from wukong.plugins.framing import Frame
    from wukong.util import protobuf

    parser = argparse.ArgumentParser()
    parser.add_argument("--socket", required=True)
    parser.add_argument("--sandbox", required=True)
    options = parser.parse_args()
    Path(options.sandbox, "given").touch()
    record_file = open(f"{no}.told", "a", buffering=1)  # noqa: SIM115 - until the process ends
    record = lambda *words: record_file.write(" ".join(map(str, words)) + "\n")  # noqa: E731

    link = socket.socket(socket.AF_UNIX)
    lock = threading.Lock()
    answers: dict[int, Frame] = {}
    came = threading.Condition()
    has_word_list = threading.Event()

    def write(frame: Frame) -> None:
        with lock:
            link.sendall(framing.encode(frame))

    def ask(number: int, path: str, request: protobuf.ProtobufMessage) -> Frame:
        write(Frame(framing.REQUEST, number, path, body=protobuf.encode(request)))
        with came:
            came.wait_for(lambda: number in answers, 10)
            return answers.pop(number)

    def send_pings() -> None:
        while True:
            time.sleep(1)
            with contextlib.suppress(OSError):
                write(Frame(framing.PING))

    def connect() -> None:
        """Connect until it succeeds, with the path in lower case, as the library of WuKongIM's plugins does."""
        nonlocal link
        while True:
            link = socket.socket(socket.AF_UNIX)
            with contextlib.suppress(OSError):
                link.connect(options.socket.lower())
                write(Frame(framing.CONNECT, 1, no))
                return
            time.sleep(0.1)

    def start() -> None:
        if settings.get("ready_line") == "early":
            print("auth success", flush=True)
        template = schema.ConfigTemplate([schema.ConfigField(*each, each[0]) for each in settings.get("fields", ())])
        info = schema.PluginInfo(no, Path(sys.argv[0]).name, list(methods), "1", priority, config_template=template)
        started = protobuf.decode(ask(2, schema.START, info).body, schema.Started)
        record("started", started.node_id, started.success, started.config.decode())
        time.sleep(float(settings.get("setup_s", 0)))
        while Path("hold").exists():
            time.sleep(0.01)
        has_word_list.set()
        if "ready_line" not in settings:
            print("auth success", flush=True)

    def act(frame: Frame) -> None:
        answer: bytes | None = b""
        if frame.path == schema.STOP:
            record("stop")
            time.sleep(float(settings.get("stop_s", 0)))
            write(Frame(framing.RESPONSE, frame.number))
            os._exit(0)
        elif frame.path == schema.CONFIG_UPDATE:
            record("config", frame.body.decode())
            if b"reject" in frame.body:
                write(Frame(framing.RESPONSE, frame.number, status=framing.FAILED, body=b"invalid words"))
                return
            while b"slow" in frame.body and Path("hold").exists():
                time.sleep(0.01)
            has_word_list.set()
        elif frame.path == schema.PERSIST_AFTER:
            for each in protobuf.decode(frame.body, schema.MessageBatch).messages:
                do(each.payload)
                record("stored", each.channel_id, each.message_seq, each.payload.decode(), *thread_of(each))
        elif frame.path == schema.SEND:
            packet = protobuf.decode(frame.body, schema.SendPacket)
            answer = check_message(packet)
        elif frame.path == schema.ROUTE:
            request = protobuf.decode(frame.body, schema.HttpRequest)
            answer = route(request)
        if answer is not None:
            write(Frame(framing.RESPONSE, frame.number, body=answer))

    def thread_of(message: schema.StoredMessage | schema.SendPacket | schema.RecvPacket) -> tuple[object, ...]:
        root_id = message.thread_root_message_id
        return ("in", message.channel_id, message.channel_type, root_id) if root_id else ()

    def do(payload: bytes) -> None:
        asked = json.loads(payload).get("do") if payload[:1] == b"{" else None
        if asked == "die":
            os._exit(3)
        if asked == "hang":
            time.sleep(60)
        if asked == "think":
            time.sleep(1.2)

    def check_message(packet: schema.SendPacket) -> bytes:
        do(packet.payload)
        if thread_of(packet):
            record("checked", *thread_of(packet))
        if not has_word_list.is_set():
            return protobuf.encode(packet)
        if b"bad" in packet.payload:
            packet.reason = 13
        packet.payload = packet.payload.replace(b"damn", b"****")
        return protobuf.encode(packet)

    def route(request: schema.HttpRequest) -> bytes | None:
        if request.path == "/hang":
            return None
        if request.path == "/drop":
            link.shutdown(socket.SHUT_RDWR)
            return None
        if request.path == "/call":
            path, body = request.query["path"], request.body
            kind = schema.FROM_PLUGIN.get(path)
            asked = json.loads(body or b"{}")
            if "payload" in asked:
                asked["payload"] = asked["payload"].encode()
            if path == "/channel/messages":
                asked["channels"] = [schema.ChannelRange(**each) for each in asked.get("channels", ())]
            frame = ask(100 + len(body), path, kind.request(**asked) if kind else schema.Empty())
            text = repr(protobuf.decode(frame.body, kind.answer)) if kind and not frame.status else frame.body.decode()
            return protobuf.encode(schema.HttpResponse(200, {}, f"{frame.status} {text}".encode()))
        body = json.dumps([request.method, request.path, request.headers, request.query, request.body.decode()])
        return protobuf.encode(schema.HttpResponse(201, {"X-Probe": "yes"}, body.encode()))

    def handle_data(frames: framing.FrameDecoder, data: bytes) -> None:
        for frame in frames.feed(data):
            if frame.kind == framing.CONNACK:
                threading.Thread(target=start, daemon=True).start()
            elif frame.kind == framing.RESPONSE:
                with came:
                    answers[frame.number] = frame
                    came.notify_all()
            elif frame.kind == framing.REQUEST:
                threading.Thread(target=act, args=(frame,), daemon=True).start()
            elif frame.kind == framing.MESSAGE:
                packet = protobuf.decode(frame.body, schema.RecvPacket)
                record("received", packet.from_uid, packet.to_uid, packet.payload.decode(), *thread_of(packet))
                do(packet.payload)

    threading.Thread(target=send_pings, daemon=True).start()
    while True:
        connect()
        frames = framing.FrameDecoder()
        while data := link.recv(65536):
            handle_data(frames, data)
