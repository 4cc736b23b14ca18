"""The configurations in which rows run. The rows of a stage share its servers."""

import json
from typing import NamedTuple

from benchmarks.servers import Server

BEFORE_SEND = "msg.before_send"


class Stage(NamedTuple):
    name: str
    has_tokens: bool = True
    """The servers check tokens, and Wukong follows the API of WuKongIM v3. Without this, it has default settings."""
    event: str = ""
    """The webhook event that the backend gets, or BEFORE_SEND for the pre-send hook."""
    is_exclusive: bool = False
    """Each round has a new server, and no other server runs meanwhile."""

    def supports(self, server: Server) -> bool:
        """WuKongIM v2 lacks the API of v3."""
        return server.is_wukong or server.is_v3 or not self.has_tokens

    def config(self, server: Server, back_end_url: str) -> str:
        return self._v3_config(back_end_url) if server.is_v3 else self._config(back_end_url)

    def _config(self, url: str) -> str:
        if not self.has_tokens:
            return ""
        sections = {"tokenAuthOn": True, "wukong": {"apiVersion": 3, "userCalls": ["read", "write"]}}
        if self.event == BEFORE_SEND:
            sections["wukong"]["beforeSend"] = [{"url": url, "timeout": "5s", "onFailure": "refuse"}]
        elif self.event:
            sections["webhook"] = {"httpAddr": url, "focusEvents": [self.event]}
        return "".join(f"{name}: {json.dumps(value)}\n" for name, value in sections.items())

    def _v3_config(self, url: str) -> str:
        text = f"gateway.token_auth_on = {json.dumps(self.has_tokens)}\n"
        if self.event == BEFORE_SEND:
            text += f'webhook.before_send = {{enabled = true, http_addr = "{url}", timeout = "5s"}}\n'
        elif self.event:
            # With its default queue of 1,024 events, it drops events under load.
            text += f'webhook = {{http_addr = "{url}", focus_events = ["{self.event}"], queue_size = 200000}}\n'
        return text


DEFAULTS = Stage("defaults", has_tokens=False, is_exclusive=True)
SHARED = Stage("tokens")
NOTIFY = Stage("msg.notify", event="msg.notify")
OFFLINE = Stage("msg.offline", event="msg.offline")
HOOK = Stage("pre-send hook", event=BEFORE_SEND)
MEMORY = DEFAULTS._replace(name="memory")
DISK = DEFAULTS._replace(name="disk")
