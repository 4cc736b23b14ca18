"""Plans the changes to nginx: adds our files to the existing configuration, and has nginx test the result."""

import glob
import os
import re
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult

from wukong.cli.setup import nginx_neighbors as neighbors
from wukong.cli.setup import nginx_site as site
from wukong.cli.setup.nginx_files import Directive, Files
from wukong.cli.setup.nginx_program import Nginx, find_nginx
from wukong.cli.setup.nginx_update import update_file
from wukong.cli.setup.plan import Plan
from wukong.cli.setup.template import render
from wukong.config import Config
from wukong.errors import WukongError
from wukong.util import paths

DIRECTORY: Final = Path("/etc/nginx")
KERNEL_SETTINGS: Final = Path("/etc/sysctl.d/30-wukong.conf")
_UNSENT_LIMIT: Final = Path("/proc/sys/net/ipv4/tcp_notsent_lowat")
_UNLIMITED: Final = ("4294967295", "-1")
CERTBOT_DIRECTORY: Final = Path("/etc/letsencrypt/live")
_HEADER: Final = "# Written by `wukong setup`, which asks before it replaces your changes.\n"
_DEFAULT_BUCKET_BYTES: Final = 64
_BUCKET_OVERHEAD_BYTES: Final = 18
"""What a bucket of nginx's table of server names needs besides one name: two pointers and the name's length."""


class NotReady(Exception):
    """nginx cannot be configured yet, which doesn't prevent the rest of the setup. The text is a reason with advice."""


class AlreadyBroken(Exception):
    """nginx rejects its configuration even without our changes."""


def add_nginx(plan: Plan, config: Config, url: SplitResult, backend: str | None) -> None:
    """Add the files of nginx to the plan. backend: its host:port, if the webhook does not specify it."""
    host, nginx = site.check_host(url), _find_usable_nginx(plan)
    files = _read_files(plan, nginx)
    before = files.parse()
    for location in before.find("http", "server", "location"):
        if location.file == files.main and location.arguments in (["/wukong/"], ["/wukong-files/"]):
            plan.notes.append(f"nginx was skipped, because {files.main} already serves Wukong; see docs/upgrading.md")
            return

    site_file, stream_file = _choose_site_file(files, before), files.main.with_name("wukong-stream.conf")
    certificate = _find_certificate(plan, before, site_file, host)
    if certificate is None and nginx is not None:
        raise NotReady(_describe_missing_certificate(files.main.parent, host))
    existing = neighbors.find_listeners(before, "http")
    others = [each for each in existing if each.server.file != site_file]
    # Once our site can be reached over IPv6, it stays that way.
    others += [each._replace(options=[]) for each in existing if each.server.file == site_file and each.host == "::"]
    is_own_file = _HEADER.strip() in files.texts.get(site_file, "")
    pair = certificate or own_certificate(files.main.parent, host)
    generated = _HEADER + site.render_site(config, url, backend, pair, others, plan.notes)
    updated = update_file(files.texts[site_file], generated, plan.notes) if is_own_file else None
    files.write(site_file, updated or generated)
    if re.search(r"^\s*allow 10\.0\.0\.0/8;", updated or "", re.MULTILINE):
        plan.notes.append(
            f"{site_file} allows all of 10.0.0.0/8, as earlier versions did for the API. Replace that range with the "
            "addresses of your backends: docs/security.md#restrict-access-through-nginx"
        )
    if certificate is None:
        plan.notes.append(_describe_missing_certificate(files.main.parent, host))
    _include(files, "http", site_file)
    _add_stream(plan, files, stream_file, site.render_stream(config, plan.notes), nginx)
    _raise_limits(files, host, is_first_setup=updated is None)

    after = files.parse()
    listeners = neighbors.check_listeners(after, {site_file, stream_file})
    plan.takeovers += neighbors.find_takeovers(before, after, site_file, host)
    if updated is None:
        plan.takeovers += neighbors.find_removed_sites(before, site_file, host, is_own_file=is_own_file)
    if nginx is not None:
        plan.check = partial(_check_result, nginx)
        plan.ports_to_reopen = neighbors.check_ports_are_free(listeners)
        plan.notes += [
            f"nginx needs a restart, because a reload cannot extend port {port} to all addresses"
            for port in plan.ports_to_reopen
        ]
    elif plan.read(files.main) is not None:
        plan.notes.append(
            "these files were not tested with `nginx -t`; to test them, run the setup as root and without --root"
        )
    for path in files.edited:
        plan.add_file(_follow_link(plan, path), files.texts[path], is_for_nginx=True)
    _limit_send_queues(plan)


def _find_usable_nginx(plan: Plan) -> Nginx | None:
    """Return the nginx that can test the files; None below another root, and for a dry run by another user."""
    if not plan.is_for_this_machine:
        return None
    if (nginx := find_nginx()) is None:
        raise NotReady("nginx is not installed; on Debian, run `apt install nginx libnginx-mod-stream`")
    return nginx if os.geteuid() == 0 else None


def _read_files(plan: Plan, nginx: Nginx | None) -> Files:
    """Read the files that `nginx -T` lists, or without nginx all files in its directory."""
    main = DIRECTORY / "nginx.conf"
    if nginx is None:
        names = glob.glob("**", root_dir=plan.locate(DIRECTORY), recursive=True)  # ignores errors: as below
        listed = [DIRECTORY / name for name in names]
    elif (verdict := nginx.test()).error:
        raise AlreadyBroken(verdict.error)
    else:
        main, listed = verdict.main_file or main, verdict.files
    texts = {}
    for path in listed:
        # Directories, and private keys in a dry run by another user.
        with suppress(OSError):
            if (text := plan.read(_follow_link(plan, path))) is not None:
                texts[Path(os.path.normpath(path))] = text
    files = Files(main, texts)
    if main not in texts:
        files.write(main, site.render_main())
    return files


def _follow_link(plan: Plan, path: Path) -> Path:
    """Below another root, return the target of an absolute link, which would otherwise lead to this machine's file."""
    link = plan.locate(path)
    if plan.is_for_this_machine or not paths.is_symlink(link) or link.resolve().is_relative_to(plan.root.resolve()):
        return path
    return Path(os.path.normpath(path.parent / link.readlink()))


def _choose_site_file(files: Files, configuration: Directive) -> Path:
    """Return our file in conf.d, unless that directory is loaded where a site is not allowed, as on Alpine."""
    usual = files.main.parent / "conf.d/wukong.conf"
    elsewhere = [configuration, *configuration.find("stream"), *configuration.find("http", "server")]
    is_unusable = any(files.includes(block, usual) for block in elsewhere)
    return files.main.with_name("wukong-site.conf") if is_unusable else usual


def _find_certificate(plan: Plan, configuration: Directive, site_file: Path, host: str) -> tuple[Path, Path] | None:
    """Return the certificate and its key: those that our site already uses, the operator's own, or certbot's."""
    directory = configuration.file.parent
    # `certbot --nginx` or the operator may have put another certificate into our file.
    installed = [
        (directory / certificate.arguments[0], directory / key.arguments[0])
        for server in configuration.find("http", "server")
        if server.file == site_file and any(host in each.arguments for each in server.find("server_name"))
        for certificate, key in zip(server.find("ssl_certificate"), server.find("ssl_certificate_key"), strict=False)
        if all(re.fullmatch(r"[\w/.*@+-]+", "".join(each.arguments)) for each in (certificate, key))
    ]
    certbot = CERTBOT_DIRECTORY / host / "fullchain.pem", CERTBOT_DIRECTORY / host / "privkey.pem"
    pairs = *installed, own_certificate(directory, host), certbot
    for pair in pairs:
        if os.path.exists(plan.locate(pair[0])):  # ignores errors: only root may enter certbot's directory
            return pair
    return None


def own_certificate(directory: Path, host: str) -> tuple[Path, Path]:
    """Return the paths at which an operator without certbot saves the certificate and its key."""
    return directory / f"{host}.pem", directory / f"{host}.key"


def _describe_missing_certificate(directory: Path, host: str) -> str:
    certificate, key = own_certificate(directory, host)
    return (
        f"there is no TLS certificate for {host}; get one with certbot, or save yours as {certificate} and its key "
        f"as {key}, then run `wukong setup` again"
    )


def _add_stream(plan: Plan, files: Files, path: Path, server: str, nginx: Nginx | None) -> None:
    """Add the server for TCP clients if nginx can load it, and empty our earlier file if there is no server."""
    configuration = files.parse()
    modules = [Path(name).name for each in configuration.find("load_module") for name in each.arguments]
    if server and nginx is not None and "ngx_stream_module.so" not in modules and not nginx.has_builtin_stream():
        plan.notes.append(
            "TCP clients cannot connect, because nginx has no stream module; WebSocket clients are not affected. "
            "On Debian, run `apt install libnginx-mod-stream` and then `wukong setup` again"
        )
        server = ""
    if (old := plan.read(path)) is not None or server:
        files.write(path, (old and server and update_file(old, server, plan.notes)) or _HEADER + server)
    if server:
        if not configuration.find("stream"):
            files.append("", "stream {\n}")
        _include(files, "stream", path)


def _include(files: Files, block_name: str, path: Path) -> None:
    if not any(files.includes(block, path) for block in files.parse().find(block_name)):
        files.append(block_name, f"include {path};")


def _raise_limits(files: Files, host: str, *, is_first_setup: bool) -> None:
    # Later, a lower limit is the operator's choice.
    if is_first_setup:
        files.raise_limit("events", "worker_connections", site.CONNECTIONS)
        files.raise_limit("", "worker_rlimit_nofile", site.OPEN_FILES)
    bucket_bytes = 1 << (len(host) + _BUCKET_OVERHEAD_BYTES - 1).bit_length()
    if bucket_bytes > _DEFAULT_BUCKET_BYTES or files.parse().find("http", "server_names_hash_bucket_size"):
        files.raise_limit("http", "server_names_hash_bucket_size", bucket_bytes)


def _limit_send_queues(plan: Plan) -> None:
    """Have the kernel limit what it queues for slow clients, unless the operator has already chosen a limit.

    nginx can only do that with `listen ... sndbuf`, which conflicts with the socket options of other sites and certbot.
    """
    is_unlimited = not plan.is_for_this_machine or (plan.read(_UNSENT_LIMIT) or "").strip() in _UNLIMITED
    if is_unlimited or plan.read(KERNEL_SETTINGS) is not None:
        plan.add_file(KERNEL_SETTINGS, render(KERNEL_SETTINGS.name))


def _check_result(nginx: Nginx) -> None:
    if error := nginx.test().error:
        raise WukongError(
            f"nginx rejected the new configuration: {error}. The previous files were restored, so nothing was changed. "
            "Fix the cause and run `wukong setup` again; `wukong setup --dry-run` shows the planned changes"
        )
