"""Every key in docs/configuration.md has an effect: a running server reads its value."""

import json
import re
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

from scripts.docs.reference.keys import descriptions
from tests.support.certificates import write_certificate
from tests.support.files import file_settings
from tests.support.server import ROOT, ServerProcess, free_ports
from tests.support.webhooks import WebhookReceiver
from wukong.channel.schema.rows import Settings
from wukong.config import config_keys

USED_WHILE_LOADING = {"stress"}
"""Keys that only change the value of others: `stress` switches tokenAuthOn off."""

# Writes the name of each value that the server reads from its loaded configuration. Functions that handle all keys
# alike do not count.
RECORD_READS = """
import sys
from dataclasses import fields
import wukong.config
from wukong.config import Config

FOR_ALL_KEYS = {"value_of", "_replace_nested", "replace", "__eq__", "__repr__"}
reads = open("READS", "a", buffering=1)
load, seen = wukong.config.load_config, set()

def load_config(*arguments, **options):
    seen.clear()  # the checks of the configuration do not count either
    loaded = load(*arguments, **options)
    seen.add("")
    return loaded

def record(section, prefix):
    read = section.__getattribute__
    def get(self, name):
        if seen and prefix + name not in seen and sys._getframe(1).f_code.co_name not in FOR_ALL_KEYS:
            seen.add(prefix + name)
            print(prefix + name, file=reads)
        return read(self, name)
    section.__getattribute__ = get
    for item in fields(section):
        if "section" in item.metadata:
            record(item.default_factory, f"{prefix}{item.name}.")

wukong.config.load_config = load_config
record(Config, "")
"""


def test_a_running_server_reads_every_key(tmp_path: Path, own_server: Callable[..., ServerProcess]) -> None:
    write_certificate(tmp_path)
    tls, manager, demo, no_store = (f"127.0.0.1:{port}" for port in free_ports(4))
    with closing(WebhookReceiver()) as back_end:
        server = own_server(
            wssAddr=f"wss://{tls}",
            wssConfig={"certFile": str(tmp_path / "cert.pem"), "keyFile": str(tmp_path / "key.pem")},
            datasource={"addr": back_end.address},
            manager={"addr": manager},
            demo={"on": True, "addr": demo},
            wukong={"files": file_settings()},
        )
        server.before = RECORD_READS.replace("READS", str(tmp_path / "reads"))
        server.start()
        urlopen(server.http_url + "/metrics").close()
        upload = {
            "uid": "a",
            "grants": ["upload"],
            "call": "upload",
            "body": {"channel_id": "b", "channel_type": 1, "size": 1},
        }
        urlopen(server.http_url + "/user/call", json.dumps(upload).encode()).close()
        server.stop()
        bucket = {"bucket": "files", "endpoint": f"http://{no_store}", "accessKeyId": "id", "secretAccessKey": "secret"}
        server.settings["wukong"]["files"]["s3"] = bucket
        server.start()
        server.stop()
    read = set((tmp_path / "reads").read_text().split())
    unread = {key.path for key in config_keys() if ".".join(key.attributes) not in read}
    without_effect = {path for path, text in descriptions().items() if text.startswith("No effect")}
    assert unread <= without_effect | USED_WHILE_LOADING


def test_every_setting_of_a_cluster_is_used() -> None:
    sources = "".join(path.read_text() for path in (ROOT / "wukong").rglob("*.py"))
    unused = {name for name in Settings.__struct_fields__ if not re.search(rf"\.{name}\b", sources)}
    assert unused == {"conversation_on"}  # stored for the key conversation.on, which has no effect
