"""The manifests in deploy/, and their pods as processes of this machine."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import yaml

from tests.support.server import ROOT

DOCKERFILE = (ROOT / "Dockerfile").read_text()
IMAGE = dict(re.findall(r"\b(HOME|(?:DEFAULT_WK|WUKONG)_\w+)=(\S+)", DOCKERFILE))
"""The image's environment, without PATH."""

Secrets = Mapping[str, Mapping[str, str]]
"""The values of a namespace's Secrets, by name and key."""


def objects(name: str) -> dict[tuple[str, str], Any]:  # any: YAML
    """Return the specs in a manifest by kind and name."""
    found = yaml.safe_load_all((ROOT / "deploy" / name).read_text())
    return {(each["kind"], each["metadata"]["name"]): each["spec"] for each in found}


def environment(pod: dict[str, Any], number: int, secrets: Secrets) -> dict[str, str]:
    """Build the environment of a pod's container as Kubernetes does: a value may contain earlier variables."""
    (container,) = pod["containers"]
    found: dict[str, str] = {}
    for entry in container["env"]:
        source: dict[str, Any] = entry.get("valueFrom", {})
        if "fieldRef" in source:
            found[entry["name"]] = str(number)
        elif reference := source.get("secretKeyRef"):
            secret = secrets.get(reference["name"], {})
            if reference["key"] in secret or not reference.get("optional"):
                found[entry["name"]] = secret[reference["key"]]
        else:
            found[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], entry["value"])
    return IMAGE | found


def mount_volumes(pod: dict[str, Any], root: Path, secrets: Secrets) -> Callable[[str], str]:
    """Create a pod's volumes below a directory. Returns a function that moves a path in a volume there."""
    (container,) = pod["containers"]
    volumes = {each["name"]: each for each in pod["volumes"]}
    points = [each["mountPath"] for each in container["volumeMounts"]]
    for mount in container["volumeMounts"]:
        directory = Path(f"{root}{mount['mountPath']}")
        directory.mkdir(parents=True)
        if source := volumes.get(mount["name"], {}).get("secret"):
            assert source["secretName"] in secrets or source.get("optional")
            for key, value in secrets.get(source["secretName"], {}).items():
                (directory / key).write_text(value)
    return lambda text: f"{root}{text}" if any(map(Path(text).is_relative_to, points)) else text


def start_pod(
    pod: dict[str, Any], root: Path, variables: Mapping[str, str], secrets: Secrets
) -> subprocess.Popen[bytes]:
    """Run a pod's command through the image's entry point. It writes to the file `log` in the directory."""
    moved = mount_volumes(pod, root, secrets)
    programs = root / "image"
    programs.mkdir()
    entrypoint = (ROOT / "deploy/entrypoint").read_text().replace("/opt/wukong/bin/python3", sys.executable)
    backup = (ROOT / "deploy/wukong-backup.sh").read_text()
    for name, text in {"entrypoint": entrypoint, "wukong": entrypoint, "wukong-backup": backup}.items():
        (programs / name).write_text(text)
        (programs / name).chmod(0o755)
    image = {name: json.loads(words) for name, words in re.findall(r"^(ENTRYPOINT|CMD) (.*)", DOCKERFILE, re.MULTILINE)}
    (container,) = pod["containers"]
    command = [*container.get("command", image["ENTRYPOINT"]), *container.get("args", image["CMD"])]
    environ = {name: moved(value) for name, value in variables.items()} | {"PATH": f"{programs}:{os.defpath}"}
    with (root / "log").open("wb") as log:
        return subprocess.Popen(
            list(map(moved, command)), cwd=root, env=environ, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
