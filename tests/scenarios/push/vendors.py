"""Local servers for APNs, FCM and Web Push, which check requests against the vendors' documentation and the RFCs.

They use none of the libraries with which examples/push builds its requests, except h2 and PyJWT.
"""

import asyncio
import base64
import json
import os
import re
import ssl
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import jwt
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived, StreamEnded
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes
from hyperframe.frame import GoAwayFrame

PAYLOAD_LIMIT_BYTES = 4096
# PyJWT reads the real time, which the tests replace.
WITHOUT_TIMES: Any = {"verify_iat": False, "verify_exp": False}


@dataclass
class Reply:
    status: int
    body: Any = None
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Shown:
    """A notification as the device gets it. collapse_id: what makes a repeated request one notification."""

    title: str
    text: str
    data: dict[str, str]
    collapse_id: str
    lifetime_s: float
    rings: bool = True


def pem_of(key: Any) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def point_of(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Keys:
    """The operator's keys for the three vendors, and the servers' certificate for 127.0.0.1."""

    def __init__(self, directory: Path) -> None:
        self.apns, self.vapid, tls_key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
        self.google = rsa.generate_private_key(65537, 2048)
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "vendors")])
        now, day = datetime.now(UTC), timedelta(days=1)
        builder = x509.CertificateBuilder(name, name, tls_key.public_key(), 1, now - day, now + day)
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), False)
        self.certificate_file = directory / "vendors.pem"
        self.certificate_file.write_bytes(builder.sign(tls_key, SHA256()).public_bytes(Encoding.PEM) + pem_of(tls_key))

    def create_tls_context(self, protocol: str) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate_file)
        context.set_alpn_protocols([protocol])
        return context


class VendorServer:
    """What tests can see and change of a vendor."""

    name: str

    def __init__(self, keys: Keys) -> None:
        self.keys = keys
        self.url = ""
        # By address: accepted notifications, and the replies that the next valid requests get instead.
        self.shown: dict[str, list[Shown]] = defaultdict(list)
        self.replies: dict[str, list[Reply]] = defaultdict(list)
        self.request_count = 0
        # Requests wait while this is not set.
        self.is_responding = asyncio.Event()
        self.is_responding.set()
        # The different authorization tokens, in order.
        self.tokens: list[str] = []
        # Requests that broke the vendor's rules.
        self.violations: list[Exception] = []

    def texts(self, device: Mapping[str, Any]) -> list[str]:
        return [each.text for each in self.shown[device["address"]]]

    async def respond(self, path: str, headers: Mapping[str, str], body: bytes) -> Reply:
        self.request_count += 1
        await self.is_responding.wait()
        try:
            address, shown = self.check(path, headers, body)
        except Exception as error:
            self.violations.append(error)
            return Reply(400)
        if self.replies[address]:
            return self.replies[address].pop(0)
        self.shown[address].append(shown)
        return Reply(201 if self.name == "webpush" else 200)

    def check(self, path: str, headers: Mapping[str, str], body: bytes) -> tuple[str, Shown]:
        """Return the address and notification of a valid request. Raises for any other."""
        raise NotImplementedError

    async def start(self, stack: AsyncExitStack) -> None:
        runner = web.ServerRunner(web.Server(self.handle))
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=self.keys.create_tls_context("http/1.1")).start()
        self.url = f"https://127.0.0.1:{runner.addresses[0][1]}"

    async def handle(self, request: web.BaseRequest) -> web.Response:
        assert request.method == "POST"
        reply = await self.respond(request.raw_path, request.headers, await request.read())
        return web.json_response(reply.body, status=reply.status, headers=reply.headers)


def show_on_iphone(headers: Mapping[str, str], payload: dict[str, Any]) -> Shown:
    assert headers["apns-push-type"] == "alert"
    assert headers["apns-priority"] in ("1", "5", "10")
    collapse_id, lifetime_s = headers["apns-collapse-id"], int(headers["apns-expiration"]) - time.time()
    assert len(collapse_id.encode()) <= 64
    aps = payload.pop("aps")
    assert aps.keys() <= {"alert", "sound", "interruption-level"}
    rings = "sound" in aps
    assert aps.get("interruption-level", "active") == ("active" if rings else "passive")
    return Shown(aps["alert"]["title"], aps["alert"]["body"], payload, collapse_id, lifetime_s, rings)


def show_on_android(block: dict[str, Any], title: str, text: str, data: dict[str, str]) -> Shown:
    """The app has the manual's channel `silent`. Before Android 8, there are no channels, and `sound` decides."""
    assert re.fullmatch(r"\d+s", block["ttl"])
    options = block["notification"]
    rings = options.get("channel_id") != "silent"
    assert ("sound" in options) == rings
    return Shown(title, text, data, options["tag"], int(block["ttl"][:-1]), rings)


def show_in_browser(headers: Mapping[str, str], options: dict[str, Any]) -> Shown:
    assert headers["TTL"].isdecimal()
    assert headers["Urgency"] in ("very-low", "low", "normal", "high")
    assert "Topic" not in headers, "Chrome's push service keeps only four topics for a closed browser"
    rings = not options.get("silent")
    return Shown(options["title"], options["body"], options["data"], options["tag"], int(headers["TTL"]), rings)


class ApnsServer(VendorServer):
    """Speaks only HTTP/2 over TLS."""

    name = "apns"

    def __init__(self, keys: Keys) -> None:
        super().__init__(keys)
        self.connections: dict[asyncio.StreamWriter, H2Connection] = {}
        self._last_issued_at = 0

    def write_config(self, directory: Path) -> dict[str, Any]:
        (file := directory / "AuthKey.p8").write_bytes(pem_of(self.keys.apns))
        ids = {"key_id": "ABC123DEFG", "team_id": "DEF123GHIJ", "bundle_id": "com.example.chat"}
        return {"key_file": str(file), "url": self.url, **ids}

    def create_device(self) -> dict[str, Any]:
        return {"vendor": self.name, "address": os.urandom(32).hex()}

    def check(self, path: str, headers: Mapping[str, str], body: bytes) -> tuple[str, Shown]:
        assert (headers[":method"], headers[":scheme"]) == ("POST", "https")
        assert re.fullmatch("/3/device/[0-9a-f]{64}", path)
        scheme, token = headers["authorization"].split()
        assert (scheme, jwt.get_unverified_header(token)["kid"]) == ("bearer", "ABC123DEFG")
        claims = jwt.decode(
            token, jwt.Key.load(self.keys.apns.public_key(), "ES256"), options=WITHOUT_TIMES, issuer="DEF123GHIJ"
        )
        assert 0 <= time.time() - claims["iat"] < 3600, "ExpiredProviderToken"
        if token not in self.tokens:
            assert claims["iat"] - self._last_issued_at >= 1200, "TooManyProviderTokenUpdates"
            self.tokens.append(token)
            self._last_issued_at = claims["iat"]
        assert headers["apns-topic"] == "com.example.chat"
        assert len(body) <= PAYLOAD_LIMIT_BYTES
        return path.rpartition("/")[2], show_on_iphone(headers, json.loads(body))

    async def start(self, stack: AsyncExitStack) -> None:
        tasks = await stack.enter_async_context(asyncio.TaskGroup())

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.create_task(self._serve(reader, writer))

        server = await asyncio.start_server(accept, "127.0.0.1", 0, ssl=self.keys.create_tls_context("h2"))
        stack.callback(server.close)
        stack.callback(self.drop_connections)
        self.url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    def drop_connections(self) -> None:
        for writer in self.connections:
            writer.transport.abort()

    def limit_streams(self, count: int) -> None:
        for writer, connection in self.connections.items():
            connection.update_settings({SettingCodes.MAX_CONCURRENT_STREAMS: count})
            writer.write(connection.data_to_send())

    def announce_shutdown(self) -> None:
        """Send GOAWAY, but still answer the requests in progress, which h2's own method would prevent."""
        for writer, connection in self.connections.items():
            writer.write(GoAwayFrame(last_stream_id=connection.highest_inbound_stream_id).serialize())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
        # Apple limits the renewal of tokens for each connection.
        self._last_issued_at = 0
        connection = H2Connection(H2Configuration(client_side=False, header_encoding="utf-8"))
        connection.initiate_connection()
        self.connections[writer] = connection
        requests: dict[int, tuple[dict[str, str], bytearray]] = {}

        async def answer(stream_id: int) -> None:
            headers, body = requests.pop(stream_id)
            reply = await self.respond(headers[":path"], headers, bytes(body))
            content = json.dumps(reply.body).encode() if reply.body else b""
            # After a timeout, the client has reset the stream or closed the connection.
            with suppress(ProtocolError):
                connection.send_headers(stream_id, [(":status", str(reply.status)), *reply.headers.items()])
                connection.send_data(stream_id, content, end_stream=True)
            writer.write(connection.data_to_send())

        async with asyncio.TaskGroup() as answers:
            with suppress(OSError):
                while data := await reader.read(65536):
                    for event in connection.receive_data(data):
                        if isinstance(event, RequestReceived):
                            requests[event.stream_id] = (dict(event.headers), bytearray())
                        elif isinstance(event, DataReceived):
                            requests[event.stream_id][1].extend(event.data)
                            connection.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                        elif isinstance(event, StreamEnded):
                            answers.create_task(answer(event.stream_id))
                    writer.write(connection.data_to_send())
        writer.transport.abort()


def fcm_error(status: int, code: str = "") -> Reply:
    details = [{"@type": "type.googleapis.com/google.firebase.fcm.v1.FcmError", "errorCode": code}] if code else []
    return Reply(status, {"error": {"code": status, "details": details}})


class FcmServer(VendorServer):
    """Is also Google's OAuth server, at /token."""

    name = "fcm"
    ACCOUNT = "push@chat-1.iam.gserviceaccount.com"

    def __init__(self, keys: Keys) -> None:
        super().__init__(keys)
        self.token_lifetime_s = 3600
        self.is_account_disabled = False
        # By address: "android", "iphone" or "browser".
        self.platforms: dict[str, str] = defaultdict(lambda: "android")

    def write_config(self, directory: Path) -> dict[str, Any]:
        account = {"type": "service_account", "project_id": "chat-1", "client_email": self.ACCOUNT}
        account |= {"private_key": pem_of(self.keys.google).decode(), "token_uri": f"{self.url}/token"}
        (file := directory / "service-account.json").write_text(json.dumps(account))
        return {"key_file": str(file), "url": self.url}

    def create_device(self) -> dict[str, Any]:
        return {"vendor": self.name, "address": f"{base64url(os.urandom(16))}:APA91b{base64url(os.urandom(100))}"}

    async def handle(self, request: web.BaseRequest) -> web.Response:
        if request.path != "/token":
            return await super().handle(request)
        form = await request.post()
        if self.is_account_disabled:
            return web.json_response({"error": "invalid_grant"}, status=400)
        assert form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer"
        key, audience = self.keys.google.public_key(), "https://oauth2.googleapis.com/token"
        claims = jwt.decode(str(form["assertion"]), jwt.Key.load(key, "RS256"), audience=audience, issuer=self.ACCOUNT)
        assert claims["scope"] == "https://www.googleapis.com/auth/firebase.messaging"
        assert claims["exp"] - claims["iat"] <= 3600
        self.tokens.append(base64url(os.urandom(16)))
        return web.json_response({"access_token": self.tokens[-1], "expires_in": self.token_lifetime_s})

    def check(self, path: str, headers: Mapping[str, str], body: bytes) -> tuple[str, Shown]:
        assert path == "/v1/projects/chat-1/messages:send"
        assert headers["Authorization"] == f"Bearer {self.tokens[-1]}"
        assert headers["Content-Type"].startswith("application/json")
        message = json.loads(body)["message"]
        assert message.keys() <= {"token", "notification", "data", "android", "apns", "webpush", "fcm_options"}
        notification, data = message["notification"], message["data"]
        assert len(json.dumps([notification, data], ensure_ascii=False).encode()) <= PAYLOAD_LIMIT_BYTES
        for key, value in data.items():
            assert isinstance(value, str)
            assert not re.match(r"from$|message_type$|google|gcm", key), "a reserved key"
        return message["token"], self._show(message)

    def _show(self, message: dict[str, Any]) -> Shown:
        """Merge the common fields with the block for the device's platform."""
        notification, data = message["notification"], message["data"]
        match self.platforms[message["token"]]:
            case "iphone":
                aps = {"alert": notification, **message["apns"]["payload"]["aps"]}
                return show_on_iphone(message["apns"]["headers"], {"aps": aps, **data})
            case "browser":
                options = {**notification, "data": data, **message["webpush"]["notification"]}
                return show_in_browser(message["webpush"]["headers"], options)
        return show_on_android(message["android"], notification["title"], notification["body"], data)


class WebPushServer(VendorServer):
    """Is also the browser, which decrypts."""

    name = "webpush"

    def __init__(self, keys: Keys) -> None:
        super().__init__(keys)
        self._subscriptions: dict[str, tuple[ec.EllipticCurvePrivateKey, bytes]] = {}

    def write_config(self, directory: Path) -> dict[str, Any]:
        (file := directory / "private_key.pem").write_bytes(pem_of(self.keys.vapid))
        return {"key_file": str(file), "contact": "mailto:ops@example.com", "hosts": [self.url[len("https://") :]]}

    def create_device(self) -> dict[str, Any]:
        path, key, secret = (
            f"/wp/a:{base64url(os.urandom(16))}?t=%2b",
            ec.generate_private_key(ec.SECP256R1()),
            os.urandom(16),
        )
        self._subscriptions[path] = (key, secret)
        keys = {"p256dh": base64url(point_of(key)), "auth": base64url(secret)}
        return {"vendor": self.name, "address": self.url + path, "keys": keys}

    def check(self, path: str, headers: Mapping[str, str], body: bytes) -> tuple[str, Shown]:
        vapid = re.fullmatch(r"vapid t=([\w.-]+), ?k=([\w-]+)", headers["Authorization"])
        assert vapid is not None
        assert vapid[2] == base64url(point_of(self.keys.vapid))
        claims = jwt.decode(
            vapid[1], jwt.Key.load(self.keys.vapid.public_key(), "ES256"), options=WITHOUT_TIMES, audience=self.url
        )
        assert 0 < claims["exp"] - time.time() <= 24 * 3600
        assert claims["sub"] == "mailto:ops@example.com"
        if vapid[1] not in self.tokens:
            self.tokens.append(vapid[1])
        assert headers["Content-Encoding"] == "aes128gcm"
        assert len(body) <= PAYLOAD_LIMIT_BYTES
        content = json.loads(decrypt(body, *self._subscriptions[path]))
        return self.url + path, self.show(headers, content)

    def show(self, headers: Mapping[str, str], content: dict[str, Any]) -> Shown:
        return show_in_browser(headers, content)


def decrypt(body: bytes, key: ec.EllipticCurvePrivateKey, auth_secret: bytes) -> bytes:
    """Decrypt a push message as RFC 8291 describes it: one record, after a header with the sender's public key."""
    salt, record_size, key_size = body[:16], int.from_bytes(body[16:20]), body[20]
    sender, record = body[21:86], body[86:]
    assert key_size == 65
    assert len(record) < record_size
    shared = key.exchange(ec.ECDH(), ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), sender))
    material = HKDF(SHA256(), 32, auth_secret, b"WebPush: info\0" + point_of(key) + sender).derive(shared)
    content_key = HKDF(SHA256(), 16, salt, b"Content-Encoding: aes128gcm\0").derive(material)
    nonce = HKDF(SHA256(), 12, salt, b"Content-Encoding: nonce\0").derive(material)
    padded = AESGCM(content_key).decrypt(nonce, record, None).rstrip(b"\0")
    assert padded.endswith(b"\2")
    return padded[:-1]
