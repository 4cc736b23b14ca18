"""The cases that `wukong setup --restore` leaves to the written procedure."""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from wukong.cli.backup.saved_settings import NGINX_FILES, NOT_SAVED, OVERRIDE_FOLDERS, read_system_files
from wukong.cli.setup.nginx import DIRECTORY
from wukong.cli.setup.plan import Plan
from wukong.cli.setup.services import BACKUP_TIMER, SERVER_UNIT
from wukong.config import Config
from wukong.errors import WukongError
from wukong.util import paths

WRITTEN_PROCEDURE: Final = '"Recover by hand" in docs/restoring.md'


class Refusal(WukongError):
    def __init__(self, reason: str) -> None:
        super().__init__(
            f"nothing was restored, because {reason}. `wukong setup --restore` only recovers a single server on a new "
            f"machine. Follow the written procedure instead: {WRITTEN_PROCEDURE}"
        )


def check_machine(plan: Plan) -> None:
    """Refuse a machine on which a reboot or the first start would let clients in."""
    for unit in (SERVER_UNIT, BACKUP_TIMER):
        if any(paths.list_dir(wants, unit.name) for wants in paths.list_dir(plan.locate(unit.parent), "*.wants")):
            raise Refusal(f"{unit.name} is enabled on this machine")
    files = read_system_files(plan.root, [])
    if sites := [name for name in NGINX_FILES if name in files]:
        raise Refusal(f"nginx already has Wukong's site, in {plan.root / sites[0]}")
    if re.search(r"^\s*location /wukong(-files)?/", plan.read(DIRECTORY / "nginx.conf") or "", re.MULTILINE):
        raise Refusal(f"nginx already has Wukong's site, in {plan.locate(DIRECTORY)}/nginx.conf")
    check_overrides(files, "this machine's")


def check_overrides(files: Mapping[str, bytes], whose: str) -> None:
    """Refuse variables that replace settings of wk.yaml. For example, the server might look for its data elsewhere."""
    for name, content in files.items():
        is_override = str(Path(name).parent) in OVERRIDE_FOLDERS
        if is_override and re.search(rb"^(?![ \t]*[#;]).*WK_\w+=", content, re.MULTILINE | re.IGNORECASE):
            raise Refusal(f"{whose} override /{name} sets WK_ variables")
        is_for_server = Path(name).parent.name == f"{SERVER_UNIT.name}.d"
        if is_for_server and re.search(rb"^[ \t]*EnvironmentFile[ \t]*=[ \t]*\S", content, re.MULTILINE):
            raise Refusal(f"{whose} override /{name} may set WK_ variables through EnvironmentFile")


def check_unsaved_files(settings: Mapping[str, bytes]) -> None:
    """Refuse a site whose server had an override that the job could not save, because it may have set variables."""
    for path in os.fsdecode(settings.get(NOT_SAVED, b"")).splitlines():
        if f"{SERVER_UNIT.name}.d" in Path(path).parts:
            raise Refusal(f"the job could not read {path}, which may set WK_ variables")


def check_single_server(config: Config) -> None:
    if not config.cluster.is_single_node:
        raise Refusal("the configuration is that of a cluster")
    if config.wukong.files.s3.bucket:
        raise Refusal("the uploaded files are in a bucket")
