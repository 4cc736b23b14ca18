"""The surroundings of a server in the guide: a certificate authority, the operator's app, and its users."""

import json
import shutil
from pathlib import Path

from scripts.lib.systemd_test.guide import Guide
from scripts.lib.systemd_test.machine import Machine

APP_PACKAGES = ("fastapi", "uvicorn", "python-dotenv")


def trust_own_certificate(machine: Machine, host: str, certificate: str, key: str, days: int = 30) -> None:
    machine.run(f"""
        mkdir -p $(dirname {certificate})
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={host} -addext subjectAltName=DNS:{host} \\
            -days {days} -out {certificate} -keyout {key}
        cp {certificate} /usr/local/share/ca-certificates/{host}.crt
        update-ca-certificates
    """)


def install_certificate_authority(machine: Machine) -> None:
    """Let certbot use Pebble, which checks requests on port 80 as Let's Encrypt does."""
    files = {"certificate": "/etc/pebble/certificate.pem", "privateKey": "/etc/pebble/key.pem"}
    addresses = {"listenAddress": "localhost:14000", "managementListenAddress": "localhost:15000", "httpPort": 80}
    machine.write("etc/pebble/config.json", json.dumps({"pebble": files | addresses}))
    options = "server = https://localhost:14000/dir\nagree-tos = true\nregister-unsafely-without-email = true\n"
    machine.write("root/.config/letsencrypt/cli.ini", options)
    trust_own_certificate(machine, "localhost", *files.values())
    machine.run("apt install pebble")


def start_certificate_authority(machine: Machine) -> None:
    """Pebble doesn't survive a reboot, and has a new root certificate and no accounts after each start."""
    machine.run("""
        rm -rf /etc/letsencrypt/accounts
        systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 -E PEBBLE_AUTHZREUSE=0 \\
            pebble -config /etc/pebble/config.json
        curl -sS --retry 20 --retry-all-errors https://localhost:15000/roots/0 \\
            -o /usr/local/share/ca-certificates/pebble-$(date +%s).crt
        update-ca-certificates
    """)


def move_app(machine: Machine, guide: Guide) -> None:
    """Install the app of building.md as "Move your app" says, and start it as a service."""
    back_end = guide.block("building.md", "Write the backend", "python")
    page = guide.block("building.md", "Connect the page", "html")
    machine.write("srv/app/backend.py", back_end.replace("wukong.client", "wukong_client"))
    machine.write("srv/app/static/index.html", page.replace("ws://127.0.0.1:5200", "wss://im.example.com/ws"))
    machine.write("etc/systemd/system/app.service", guide.block("install.md", "Move your app", "ini"))
    shutil.copy(Path(__file__).with_name("chat.py"), machine.root / "srv/app")
    machine.copy_in(guide.sdk_wheel, f"app/{guide.sdk_wheel.name}")
    _, install, start = guide.blocks("install.md", "Move your app")
    machine.run(install + start)


def chat(machine: Machine, *arguments: str) -> None:
    """Run chat.py once the app responds."""
    machine.run("curl -fsS --retry 60 --retry-delay 1 --retry-all-errors https://im.example.com/")
    machine.run(f"set -a; . ./backend.env; venv/bin/python chat.py {' '.join(arguments)}", "/srv/app")
