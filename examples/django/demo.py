"""Runs the example on this machine, with its own Wukong server and sample data."""

import argparse
import contextlib
import os
import secrets
import signal
import subprocess
import sys

from dotenv import dotenv_values, set_key
from local_wukong import configure_hooks, run_wukong
from settings import BASE_DIR, DATA_DIR

ENV_FILE = DATA_DIR / "backend.env"
MANAGE = [sys.executable, BASE_DIR / "manage.py"]


def save_settings(wukong: dict[str, str]) -> None:
    """Add the addresses and Django's own secrets to the file, so that manage.py also works in another terminal."""
    for name in ("WUKONG_API", "WUKONG_WS"):
        set_key(ENV_FILE, name, wukong[name])
    for name, size_bytes in (("DJANGO_SECRET_KEY", 32), ("DEMO_PASSWORD", 6)):
        if name not in dotenv_values(ENV_FILE):
            set_key(ENV_FILE, name, secrets.token_hex(size_bytes))


def run_demo(port: int) -> int:
    DATA_DIR.mkdir(mode=0o700, parents=True, exist_ok=True)
    config = configure_hooks(f"http://127.0.0.1:{port}")
    with run_wukong(DATA_DIR, config, api_port=port + 1, ws_port=port + 2, files_port=port + 3) as wukong:
        save_settings(wukong)
        env = {**os.environ, **dotenv_values(ENV_FILE), "DJANGO_SETTINGS_MODULE": "settings", "DJANGO_DEBUG": "1"}
        subprocess.run([*MANAGE, "migrate", "--verbosity=0"], env=env, check=True)
        subprocess.run([*MANAGE, "add_samples"], env=env, check=True)
        print(
            f"Log in at http://127.0.0.1:{port}/ as alice, bob or carol. Password: {env['DEMO_PASSWORD']}", flush=True
        )
        with subprocess.Popen([*MANAGE, "runserver", f"127.0.0.1:{port}"], env=env) as django:
            try:
                return django.wait()
            finally:
                django.terminate()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="start", description=__doc__)
    parser.add_argument("--port", type=int, default=8000, help="Django's port (8000). Wukong uses the next three")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Both servers stop, as after Ctrl+C.
    try:
        with contextlib.suppress(KeyboardInterrupt):
            sys.exit(run_demo(parser.parse_args().port))
    except ChildProcessError as error:
        sys.exit(f"{error}If a port is in use, choose others with --port.")
