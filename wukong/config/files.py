"""Derives and checks the section `wukong.files`."""

from collections.abc import Mapping
from pathlib import Path
from typing import cast
from urllib.parse import urlsplit

from wukong.config.keys import BucketConfig, Config, FilesConfig
from wukong.config.values import Address

_PREFIX = "wukong.files."
_ACCESS_KEY, _SECRET_KEY = f"{_PREFIX}s3.accessKeyId", f"{_PREFIX}s3.secretAccessKey"


def derive_files(values: dict[str, object], environ: Mapping[str, str]) -> None:
    """Fill in the directory and the bucket's keys, and turn files on for a local server with our defaults."""
    root_dir, data_dir = cast("Path", values["rootDir"]), cast("Path", values["dataDir"]).absolute()
    # Not within dataDir, which a restore needs empty. If that is outside rootDir, rootDir may be on no lasting disk.
    is_in_root = root_dir.absolute() in data_dir.parents
    values.setdefault(f"{_PREFIX}dir", root_dir / "files" if is_in_root else Path(f"{data_dir}-files"))
    if not any(values.get(key) for key in (_ACCESS_KEY, _SECRET_KEY, f"{_PREFIX}s3.useRole")):
        has_bucket = f"{_PREFIX}s3.bucket" in values
        for key, variable in ((_ACCESS_KEY, "AWS_ACCESS_KEY_ID"), (_SECRET_KEY, "AWS_SECRET_ACCESS_KEY")):
            values[key] = environ.get(variable, "") if has_bucket else ""
    has_peers = bool(values["cluster.initNodes"] or values["cluster.seed"])
    is_local = bool(values.get("has_local_defaults")) and cast("Address", values["httpAddr"]).is_loopback
    if is_local and not has_peers:
        addr = cast("Address", values.setdefault(f"{_PREFIX}addr", FilesConfig.addr._replace(host="127.0.0.1")))
        if f"{_PREFIX}url" not in values and addr.is_loopback and addr.port:
            values |= {f"{_PREFIX}url": f"http://{addr}", f"{_PREFIX}is_url_derived": True}


def check_files(config: Config, errors: list[str], warnings: list[str]) -> None:
    """Check the combinations of the keys in `wukong.files`."""
    files = config.wukong.files
    if not files.on:
        if files.s3.bucket:
            warnings.append(f"{_PREFIX}s3.bucket: has no effect, because files are off; set {_PREFIX}url")
        return
    url = urlsplit(files.url)
    if url.query or url.fragment or "@" in url.netloc or url.path.rstrip("/").endswith("/wukong-files"):
        errors.append(
            f"{_PREFIX}url: the server appends /wukong-files/ and the rest to it, and shows it to all users; write "
            "only the address of the server, such as https://chat.example.com"
        )
    if files.daily_bytes < files.max_bytes:
        errors.append(f"{_PREFIX}dailyBytes: less than {_PREFIX}maxBytes, so no large file would fit; raise it")
    if files.s3.bucket:
        _check_bucket(files.s3, errors)
    elif files.s3 != BucketConfig():
        errors.append(f"{_PREFIX}s3.bucket: not set, but other keys of {_PREFIX}s3 are; set it, or remove them")
    elif files.dir.resolve().is_relative_to(config.data_dir.resolve()):
        errors.append(f"{_PREFIX}dir: within dataDir, which a restore needs empty; choose a directory beside it")


def _check_bucket(bucket: BucketConfig, errors: list[str]) -> None:
    has_keys = bucket.access_key_id, bucket.secret_access_key
    if bucket.use_role and any(has_keys):
        errors.append(f"{_PREFIX}s3.useRole: set together with keys; remove one of the two")
    elif not bucket.use_role and not all(has_keys):
        # Otherwise the library would ask the cloud's metadata address, and act with whatever role the machine has.
        errors.append(
            f"{_ACCESS_KEY}, {_SECRET_KEY}: not both set; set them here, or AWS_ACCESS_KEY_ID and "
            f"AWS_SECRET_ACCESS_KEY in the environment. For the role of the machine, set {_PREFIX}s3.useRole: true"
        )
