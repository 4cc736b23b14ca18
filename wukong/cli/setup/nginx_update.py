"""Updates a file of nginx that an earlier setup has written, and keeps the operator's edits.

Only the values that come from the server's configuration change: names, addresses, paths and the size of uploads.
"""

from pathlib import Path
from typing import Final

from wukong.cli.setup.nginx_files import Directive, Files

NO_CONSOLE: Final = "# No console. `wukong setup` replaces this line when manager.url points to this site."
"""Tells a site that was generated without the console from one whose operator has removed it."""
_ACCESS_RULES: Final = ("allow", "deny")
_NOT_INHERITED: Final = ("if", "return", "limit_except")
"""Restrictions that would not apply to a location that is added inside theirs."""
_FILES_PATH: Final = "/wukong-files/"


def update_file(old: str, new: str, notes: list[str]) -> str | None:
    """Return the old text with the values of the newly generated one; None if it doesn't have our layout."""
    update = _Update(old, new, notes)
    old_servers, new_servers = _parse(old).find("server"), _parse(new).find("server")
    # Our servers come first. The operator or certbot may have added further sites.
    own = [each for each in old_servers if _first_name(each) == _first_name(old_servers[0])]
    if not any(each.find("proxy_pass") or each.find("location", "proxy_pass") for each in own):
        return None
    for server in new_servers:
        if installed := next((each for each in own if _has_tls(each) == _has_tls(server)), None):
            update.update_server(installed, server)
        elif not server.find("server_name") and own:
            update.update_server(own[0], server)  # the operator has added TLS to the server for TCP clients
    return update.result()


class _Update:
    """Collects replacements in the old text. Each method gets a block of the old text, and its new counterpart."""

    def __init__(self, old: str, new: str, notes: list[str]) -> None:
        self._old, self._new, self._notes = old, new, notes
        self._edits: list[tuple[int, int, str]] = []

    def result(self) -> str:
        parts, position = [], 0
        for start, end, replacement in sorted(self._edits, key=lambda edit: edit[:2]):
            parts += [self._old[position:start], replacement]
            position = end
        return "".join(parts) + self._old[position:]

    def update_server(self, old: Directive, new: Directive) -> None:
        self._update_listeners(old.find("listen"), new.find("listen"))
        if (name := _first_name(new)) != _first_name(old):
            names = old.find("server_name")[0]
            self._replace(names, f"server_name {' '.join([name, *names.arguments[1:]])};")
        for directive in ("ssl_certificate", "ssl_certificate_key", "proxy_pass"):
            self._copy_value(old, new, directive)
        unmatched = old.find("location")
        for location in new.find("location"):
            same_path = (each for each in unmatched if _path(each) == _path(location))
            moved = (each for each in unmatched if _role(each) and _role(each) == _role(location))
            if installed := next(same_path, None) or next(moved, None):
                unmatched.remove(installed)
                self._update_location(installed, location)
            elif _role(location) == "console":
                self._add_console(location)
        if NO_CONSOLE in self._new and _has_tls(new):
            if console := next((each for each in unmatched if _role(each) == "console"), None):
                self._replace(console, NO_CONSOLE)
            elif NO_CONSOLE not in self._old:
                self._append(old, NO_CONSOLE)

    def _update_listeners(self, old: list[Directive], new: list[Directive]) -> None:
        """Keep the operator's options, such as `proxy_protocol`, and never widen chosen addresses to all."""
        if not old:
            return
        # Early versions wrote sndbuf, which conflicts with other sites.
        options = {
            _split_address(each)[0]: [word for word in each.arguments[1:] if not word.startswith("sndbuf=")]
            for each in old
        }
        hosts, port = [_split_address(each)[0] for each in new], _split_address(new[0])[1]
        if "" in hosts and "" not in options:
            hosts = list(options)
        usual = next(iter(options.values()))
        lines = [
            " ".join(["listen", f"{host}:{port}" if host else port, *options.get(host, _shareable(usual))]) + ";"
            for host in hosts
        ]
        if sorted(lines) != sorted(f"listen {' '.join(each.arguments)};" for each in old):
            self._replace(old[0], "\n    ".join(lines))
            self._edits += [(len(self._old[: each.start].rstrip(" ")), each.end + 1, "") for each in old[1:]]

    def _update_location(self, old: Directive, new: Directive) -> None:
        self._move(old, _path(old), _path(new))
        self._update_content(old, new, _path(old), _path(new))

    def _move(self, location: Directive, old_path: str, new_path: str) -> None:
        """Change the path of a location, and of those inside it."""
        if old_path != new_path and _path(location).startswith(old_path):
            start = self._old.index(old_path, location.start)
            self._edits.append((start, start + len(old_path), new_path))
            for each in location.find("location"):
                self._move(each, old_path, new_path)

    def _update_content(self, old: Directive, new: Directive, old_path: str, new_path: str) -> None:
        generated = [each for each in old.find("return") if _path(old) == "/" and each.arguments[0] in ("301", "404")]
        targets, new_targets = old.find("proxy_pass") or generated, new.find("proxy_pass") or new.find("return")
        if not targets or not new_targets:
            return  # it has nothing to update, or the operator has closed it
        if (targets[0].name, targets[0].arguments) != (new_targets[0].name, new_targets[0].arguments):
            self._replace(targets[0], self._text_of(new_targets[0]))
        if _path(new).endswith(_FILES_PATH):
            self._copy_value(old, new, "client_max_body_size")
        nested = {_path(each).removeprefix(old_path): each for each in old.find("location")}
        for child in new.children:
            if child.name != "location":
                if child is not new_targets[0] and child.name not in _ACCESS_RULES and not old.find(child.name):
                    self._append(old, self._text_of(child))
            elif installed := nested.get(_path(child).removeprefix(new_path)):
                self._update_content(installed, child, old_path, new_path)
            elif not any(map(old.find, _NOT_INHERITED)):
                self._append(old, self._text_of(child))

    def _add_console(self, location: Directive) -> None:
        if (start := self._old.find(NO_CONSOLE)) >= 0:
            self._edits.append((start, start + len(NO_CONSOLE), self._text_of(location)))
        else:
            self._notes.append(
                f"nginx doesn't serve the console, because its site has no `location {_path(location)}`. To get one, "
                f"put this line in its place, and run the setup again: {NO_CONSOLE}"
            )

    def _copy_value(self, old: Directive, new: Directive, name: str) -> None:
        for installed, wanted in zip(old.find(name), new.find(name), strict=False):
            if installed.arguments != wanted.arguments:
                self._replace(installed, self._text_of(wanted))

    def _text_of(self, new: Directive) -> str:
        return self._new[new.start : new.end + 1]

    def _replace(self, old: Directive, text: str) -> None:
        self._edits.append((old.start, old.end + 1, text))

    def _append(self, block: Directive, text: str) -> None:
        indent = self._old[len(self._old[: block.end].rstrip(" ")) : block.end]
        self._edits.append((block.end, block.end, f"    {text}\n{indent}"))


def _parse(text: str) -> Directive:
    """Parse one file without those that it includes."""
    return Files(Path(), {Path(): text}).parse()


def _first_name(server: Directive) -> str:
    return next((name for each in server.find("server_name") for name in each.arguments), "")


def _has_tls(server: Directive) -> bool:
    return any("ssl" in each.arguments for each in server.find("listen"))


def _split_address(listen: Directive) -> tuple[str, str]:
    """Return host and port. The host is empty for all IPv4 addresses."""
    host, _, port = listen.arguments[0].rpartition(":")
    if not port.isdecimal():
        host, port = listen.arguments[0], "80"
    return "" if host in ("*", "0.0.0.0") else host, port


def _shareable(options: list[str]) -> list[str]:
    """Return the options that a further address needs too. Others may conflict with the sites that use it."""
    return [each for each in options if each in ("ssl", "proxy_protocol")]


def _path(location: Directive) -> str:
    return "".join(location.arguments[-1:])


def _role(location: Directive) -> str:
    """Recognize a location whose path comes from the configuration; "" for others."""
    if _path(location).endswith(_FILES_PATH):
        return "files"
    if any(_path(each) == f"{_path(location)}metrics" for each in location.find("location")):
        return "console"
    is_websocket = any(each.arguments[:1] == ["Upgrade"] for each in location.find("proxy_set_header"))
    return "websocket" if is_websocket and location.arguments[0] == "=" else ""
