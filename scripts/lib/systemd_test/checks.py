"""What the scenarios have in common: their output and their checks."""

import time

from scripts.lib.systemd_test.machine import Failed, Machine


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def expect(text: str, output: str) -> None:
    if text not in output:
        raise Failed(f"expected {text!r} in:\n{output}")


def take_backup(machine: Machine) -> None:
    before = int(machine.run("ls /backups | wc -l"))
    machine.run("systemctl start wukong-backup")
    expect(str(before + 1), machine.run("ls /backups | wc -l"))
    machine.run("wukong backup verify /backups")


def check_renewal(machine: Machine) -> None:
    """Renew the site's certificate, and wait until nginx serves the new one."""
    machine.run("""
        file=/etc/letsencrypt/live/im.example.com/cert.pem
        old=$(openssl x509 -in $file)
        certbot renew --force-renewal --no-random-sleep-on-renew --cert-name im.example.com
        [ "$old" != "$(openssl x509 -in $file)" ]
        served() { openssl s_client -connect im.example.com:443 </dev/null 2>/dev/null | openssl x509; }
        for _ in $(seq 60); do [ "$(served)" = "$(openssl x509 -in $file)" ] && exit; sleep 1; done
        exit 1
    """)
