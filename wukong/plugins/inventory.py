"""The list of plugins that a node should run, from its program files and the cluster's plugin table."""

import time
from collections.abc import Iterable
from typing import Final

import msgspec

from wukong.channel.integrations import plugins
from wukong.node.node import Node
from wukong.plugins.programs import FileVersion
from wukong.plugins.schema import ProgramInfo

SEND: Final = "Send"
IDENTIFY_TIMEOUT_S: Final = 60.0
"""How long messages wait for a new program to say whether it has the method Send."""

decode_info = msgspec.msgpack.Decoder(ProgramInfo).decode


class Inventory:
    """Tells which plugins check messages, whether or not they are connected, and which programs are still unknown."""

    def __init__(self, node: Node, downloads: Iterable[str]) -> None:
        """downloads: the names of the files that `plugin.install` will provide."""
        self._node = node
        # None until the directory has been read. Until then, no file counts as deleted.
        self._files: dict[str, FileVersion] | None = None
        # When each version of a file was first seen. A file that has yet to be downloaded has no version.
        self._seen_at: dict[tuple[str, FileVersion], float] = {}
        self._downloads = set(downloads)
        # Of the plugins that have connected since the node started, by file and plugin. The log may not have them.
        self._connected: dict[tuple[str, str], ProgramInfo] = {}

    def set_files(self, files: dict[str, FileVersion]) -> None:
        self._files = files
        self._downloads -= files.keys()
        versions = [*files.items(), *((name, ()) for name in self._downloads)]
        self._seen_at = {each: self._seen_at.get(each, time.monotonic()) for each in versions}
        self._connected = {
            key: info
            for key, info in self._connected.items()
            # The list of files may be older than the connection.
            if self.is_installed(info) or plugins.find_plugin(self._node.states[0], self._node.node_id, info.no)
        }

    def add(self, info: ProgramInfo) -> None:
        self._connected[info.name, info.no] = info

    def forget(self, plugin: str) -> None:
        self._connected = {key: info for key, info in self._connected.items() if info.no != plugin}

    def is_installed(self, info: ProgramInfo) -> bool:
        """Whether this node has a plugin's file, also under a new name. A plugin that was started by hand has none."""
        if self._files is None or info.file_version is None:
            return True
        if info.file_version in self._files.values():
            return True
        if (version := self._files.get(info.name)) is None:
            return False
        # The file has changed. It provides the same plugin, unless it has connected as another one.
        provided = {each.no for each in self._connected.values() if each.file_version == version}
        return not provided or info.no in provided

    def installed(self) -> list[ProgramInfo]:
        """The plugins that have connected to this node before, unless their files are gone."""
        rows = plugins.plugins_of_node(self._node.states[0], self._node.node_id)
        infos = [*(decode_info(row.value) for row in rows.values()), *self._connected.values()]
        return [info for info in infos if self.is_installed(info)]

    def has_send(self) -> dict[str, bool]:
        """Whether this node's plugins have the method Send, and True for the other nodes' plugins that have it."""
        own = self.installed()
        others = {
            name: True
            for name, rows in plugins.nodes_by_plugin(self._node.states[0]).items()
            for node, row in rows.items()
            if node != self._node.node_id and SEND in decode_info(row.value).methods
        }
        return others | {info.no: False for info in own} | {info.no: True for info in own if SEND in info.methods}

    def unidentified_files(self) -> list[str]:
        """The new or changed programs that may turn out to have the method Send, until their time is up."""
        now = time.monotonic()
        recent = [each for each, seen_at in self._seen_at.items() if now < seen_at + IDENTIFY_TIMEOUT_S]
        own = self.installed() if recent else []
        # A plugin's new version needn't be awaited if the old one had Send, because the plugin's hook stays.
        names = {info.name for info in own if SEND in info.methods}
        versions = {info.file_version for info in own if info.file_version}
        return [name for name, version in recent if name not in names and version not in versions]
