"""A site loses its machine, and `wukong setup --restore` recovers it on a new one, whose nginx has other sites."""

import re
import subprocess
from pathlib import Path

from scripts.lib.systemd_test import other_sites
from scripts.lib.systemd_test.checks import check_renewal, expect, say, take_backup
from scripts.lib.systemd_test.guide import Guide
from scripts.lib.systemd_test.machine import Failed, Machine
from scripts.lib.systemd_test.surroundings import (
    chat,
    install_certificate_authority,
    move_app,
    start_certificate_authority,
)

PACKAGES = ["restic", "openssh-server"]
SITE_FILE = "/etc/nginx/conf.d/wukong.conf"
MAX_PASTED_LINES = 10
WAIT_TIMEOUT_S = 120
_KEPT_FOLDERS = ("saved", "users", "vault", "wukong")
"""Below /srv, what would be on other machines: the operator's and the users' files, and the SFTP server's."""
_VAULT_SETTINGS = """\
HostKey /srv/vault/host_key
AuthorizedKeysFile /srv/vault/authorized_keys
ForceCommand internal-sftp
UsePAM no
"""
_PROBE_UNIT = """\
[Unit]
After=nginx.service
[Service]
ExecStart=/bin/bash /srv/probe.sh
[Install]
WantedBy=multi-user.target
"""
# While Wukong's site is closed, the shop answers for its name.
_PROBE = """\
while sleep 0.1; do
    shop=$(curl -sS https://shop.example.com/ 2>&1)
    site=$(curl -sk https://im.example.com/wukong/readyz)
    if [ "$site" != "the shop" ] || (: </dev/tcp/127.0.0.1/5100) 2>/dev/null; then state=open; else state=closed; fi
    echo "$shop, $state" >>/srv/probes
done
"""


def run_site(machine: Machine, guide: Guide, kept: Path) -> None:
    """Use an installed site, back it up with restic, and copy to `kept` what survives the machine."""
    move_app(machine, guide)
    machine.copy_in(guide.checkout / "tests/support/media_samples/baseline.jpg", "users/photo.jpg")
    chat(machine, "post-photos")
    machine.run(f"""
        su - wukong -c 'wukong user bob --revoke-tokens --yes && wukong erase bob --yes'
        sed -i 's|location /console/ {{|&\\n        deny all;|' {SITE_FILE}
        systemctl reload nginx
        apt install restic openssh-server
        install -d -o backup /srv/wukong
        mkdir /srv/vault /srv/saved
        ssh-keygen -q -N '' -t ed25519 -f /srv/vault/host_key
        su - wukong -c 'ssh-keygen -q -N "" -t ed25519 -f ~/.ssh/id_ed25519'
        cp /var/lib/wukong/.ssh/id_ed25519.pub /srv/vault/authorized_keys
    """)
    _start_vault(machine)
    machine.run("su - wukong -c 'sftp -o StrictHostKeyChecking=accept-new backup@vault.example.com'")
    machine.write("etc/wukong/backup.env", guide.block("backup.md", "Set up restic", "ini"))
    machine.run(f"su - wukong -c 'set -e; {guide.block('backup.md', 'Set up restic')}'")
    heartbeat = guide.block("backup.md", "Monitor the job", "ini").replace("monitor.example", "shop.example")
    machine.write("etc/systemd/system/wukong-backup.service.d/override.conf", heartbeat)
    machine.run("""
        systemctl daemon-reload; systemctl stop wukong-backup.timer; systemctl start wukong-backup
        cp -r /etc/wukong/backup.env /var/lib/wukong/.ssh /srv/saved
    """)
    (fetch_config,) = re.findall(r"^#.*?: (.*)", guide.block("restoring.md", "Prepare a new machine"), re.M)
    machine.run(f"{fetch_config}; cmp wk.yaml /var/lib/wukong/wk.yaml")
    kept.mkdir()
    subprocess.run(["cp", "--archive", *(machine.root / "srv" / each for each in _KEPT_FOLDERS), kept], check=True)
    say("ok: the job has copied the site and its settings over SFTP")


def recover(machine: Machine, guide: Guide, wheel: Path, kept: Path) -> None:
    for each in _KEPT_FOLDERS:
        machine.copy_in(kept / each, each)
    machine.copy_in(wheel, f"saved/{wheel.name}")
    _start_surroundings(machine)
    packages, restore = guide.blocks("restoring.md", "Recover from a lost machine")
    machine.run(packages + guide.block("install.md", "Install uv"))
    machine.run(guide.block("install.md", "Install the command"), "/srv/saved")
    _kill_restore(machine, restore)
    _reboot(machine)
    say(output := machine.run_and_agree(restore, "/srv/saved"))
    _reboot(machine)
    start_certificate_authority(machine)

    *preparations, open_site, resume_backups = re.findall(r"^    (\S.*)", output.partition("Next steps:")[2], re.M)
    if len(pasted := [*(packages + restore).splitlines(), *preparations, open_site]) > MAX_PASTED_LINES:
        raise Failed(f"the operator has to paste {len(pasted)} lines")
    for command in preparations:
        say(f"$ {command}\n{(output := machine.run_and_agree(command))}")
    expect("+        deny all;", output)
    machine.run(f"cp /etc/wukong-restore{SITE_FILE} {SITE_FILE}")
    _check_probes(machine, "closed")
    machine.run(open_site)
    machine.run("until grep -q open /srv/probes; do sleep 0.1; done", timeout_s=WAIT_TIMEOUT_S)
    say(f"ok: {len(pasted)} lines open the site, which has stayed closed during a kill and two reboots")

    move_app(machine, guide)
    _check_site(machine)
    _check_backups(machine, resume_backups)
    check_renewal(machine)
    _check_probes(machine, "closed", "open")
    machine.reboot()
    machine.run("systemctl is-active wukong-backup.timer")
    chat(machine, "find", "recovered.txt")
    other_sites.check(machine)
    say("ok: certbot renews the certificate, the other sites have always answered, and all survives a reboot")


def _start_vault(machine: Machine) -> None:
    machine.write("etc/ssh/sshd_config.d/vault.conf", _VAULT_SETTINGS)
    machine.run("apt install openssh-server; systemctl restart ssh")


def _start_surroundings(machine: Machine) -> None:
    _start_vault(machine)
    install_certificate_authority(machine)
    other_sites.install(machine)
    other_sites.mark_default(machine)
    machine.write("srv/probe.sh", _PROBE)
    machine.write("etc/systemd/system/probe.service", _PROBE_UNIT)
    machine.run("systemctl enable --now probe")


def _kill_restore(machine: Machine, commands: str) -> None:
    """Kill the command while it writes the data."""
    script = f"""
        {commands.rstrip()} --yes &
        until [ -e /var/lib/wukong/wukongdata/data/store ]; do kill -0 $!; done
        kill -KILL $!
        [ ! -e /var/lib/wukong/wukongdata/data/node.json ]
    """
    machine.run(script, "/srv/saved", timeout_s=WAIT_TIMEOUT_S)


def _reboot(machine: Machine) -> None:
    machine.reboot()
    machine.run("systemctl is-active wukong wukong-backup.timer", succeeds=False)
    _check_probes(machine, "closed")


def _check_probes(machine: Machine, *states: str) -> None:
    """Wait for another probe. Then check that the shop has always answered, and the site had only these states."""
    wait = "touch /srv/probes; old=$(wc -l </srv/probes); until [ $(wc -l </srv/probes) -gt $old ]; do sleep 0.1; done"
    results = machine.run(f"{wait}; sort -u /srv/probes", timeout_s=WAIT_TIMEOUT_S).splitlines()
    if results != [f"the shop, {state}" for state in states]:
        raise Failed(f"the site should have been {' and '.join(states)}, but the probes found {results}")


def _check_site(machine: Machine) -> None:
    chat(machine, "check-photos")
    chat(machine, "send", "recovered.txt")
    delivered = "journalctl -u app --grep 'POST /webhook.event=msg.notify.* 200'"
    machine.run(f"until {delivered}; do sleep 1; done", timeout_s=WAIT_TIMEOUT_S)
    expect("403 Forbidden", machine.run("curl -sS https://im.example.com/console/"))
    expect("131072", machine.run("sysctl net.ipv4.tcp_notsent_lowat"))
    say("ok: the photo, the erasure, the revocation, the webhook and the restriction hold")


def _check_backups(machine: Machine, resume: str) -> None:
    machine.run(resume)
    take_backup(machine)
    log = machine.run("journalctl -u wukong-backup")
    expect("copied the directory with restic", log)
    expect("the shop", log)  # the heartbeat's response
    status = "su - wukong -c 'wukong cluster status --check'"
    say(machine.run(f"for _ in $(seq 60); do {status} >/dev/null && break; sleep 1; done; {status}"))
    say("ok: the backups, their copies and the heartbeat resume")
