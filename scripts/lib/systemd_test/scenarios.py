"""Follows the guide to production on fresh Debian systems: to build, install, recover and upgrade a server."""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import traceback
from pathlib import Path
from tempfile import TemporaryDirectory

from scripts.lib.systemd_test import lost_machine, other_sites
from scripts.lib.systemd_test.checks import check_renewal, expect, say, take_backup
from scripts.lib.systemd_test.downloads import RELEASES, UV_PYTHON, Downloads
from scripts.lib.systemd_test.guide import Guide
from scripts.lib.systemd_test.machine import Failed, Machine, fresh_machine
from scripts.lib.systemd_test.surroundings import (
    APP_PACKAGES,
    chat,
    install_certificate_authority,
    move_app,
    start_certificate_authority,
    trust_own_certificate,
)

ROOT = Path(__file__).parents[3]
EARLIER_COMMIT, EARLIER_VERSION = "d10a7b0e5", "0.16.0"
"""The release from which a site upgrades node by node. It runs on Debian's Python."""
CONNECTIONS = 2_000
RESTORE_TIMEOUT_S = 120
EXIT_SKIPPED = 77


def build_wheel(machine: Machine, guide: Guide, wheels: Path) -> Path:
    clone = machine.copy_in(guide.checkout, "clone")
    machine.run(guide.block("install.md", "Install uv"))
    machine.run(guide.block("install.md", "Get a wheel"), clone)
    (built,) = machine.root.glob("srv/clone/dist/*-py3-none-any.whl")
    wheel = Path(shutil.copy(built, wheels))
    machine.run(guide.blocks("install.md", "Move your app")[0].replace("CLONE", clone) + "ls wukong_im_client-*.whl")
    say(f"ok: {machine.run('uv --version').strip()} builds {wheel.name} and the SDK")

    # The clone has no tags, so this fails if the guide appends a tag to the repository's URL.
    commands = guide.block("install.md", "From a git URL")
    commands = commands.replace("https://git.example.com/wukong.git", f"file://localhost{clone}")
    machine.run(f"uv venv --python {UV_PYTHON} /opt/wukong-first\n{commands}ln -s /opt/wukong-first /opt/wukong")
    expect("UV_PYTHON_INSTALL_DIR", machine.run("/opt/wukong/bin/wukong setup --yes", succeeds=False))
    say("ok: a git URL installs, and setup refuses the Python in uv's default directory")
    return wheel


def check_venv(machine: Machine) -> None:
    """Check that the venv follows updates of uv's Python, has its bytecode, and shares no files with uv's cache."""
    expect(f"/uv/python/cpython-{UV_PYTHON}-", machine.run("grep ^home /opt/wukong/pyvenv.cfg"))
    machine.run("ls /opt/wukong/lib/*/site-packages/wukong/app/__pycache__/*.pyc")
    machine.run("! find /opt/wukong/ -type f -links +1 | grep .")


def install(machine: Machine, guide: Guide, wheel: Path) -> None:
    machine.copy_in(wheel, f"release/{wheel.name}")
    install_certificate_authority(machine)
    start_certificate_authority(machine)
    other_sites.install(machine)
    for heading in ("Install uv", "Get a certificate", "Install the command", "Create a configuration"):
        machine.run(guide.block("install.md", heading), "/srv/release")
    check_venv(machine)
    refusal = machine.run("wukong setup --yes", succeeds=False)
    say(refusal)
    expect(f"{other_sites.SHOP_FILE}:1 as the default site", refusal)
    other_sites.mark_default(machine)
    say(machine.run_and_agree(guide.block("install.md", "Start the server")))
    machine.run(guide.block("install.md", "Put nginx in front"))
    other_sites.check(machine)
    expect("131072", machine.run("sysctl net.ipv4.tcp_notsent_lowat"))
    say("ok: the server is installed, and two other sites respond as before")


def use(machine: Machine, guide: Guide) -> None:
    move_app(machine, guide)
    chat(machine, "send", "first.txt")
    expect("<wukong-inbox", machine.run("curl -fsS --location --tlsv1.3 http://im.example.com/"))
    machine.run("grep -r /token /var/log/nginx; ! grep -r wukong-files /var/log/nginx")
    other_sites.add_certificate_to_blog(machine)
    machine.run("certbot renew --force-renewal --no-random-sleep-on-renew")
    say("ok: the app sends a file over TLS; the redirect, TLS 1.3, `certbot --nginx` and certbot's renewal work")

    # The server has found the webhook unreachable before the app's start, and reports that until its next check.
    doctor = "su - wukong -c 'wukong doctor'"
    machine.run(f"for _ in $(seq 30); do {doctor} && break; sleep 5; done")
    machine.run(doctor)
    say("ok: the doctor finds no error")


def operate(machine: Machine, guide: Guide) -> None:
    machine.run(guide.block("backup.md", "Install the job"))
    machine.reboot()
    chat(machine, "find", "first.txt")
    chat(machine, "send", "second.txt")
    other_sites.check(machine)
    expect("131072", machine.run("sysctl net.ipv4.tcp_notsent_lowat"))
    say("ok: Wukong and the other sites run again after a reboot")

    machine.run("su - wukong -c 'wukong backup /backups'")
    take_backup(machine)
    say("ok: the job continues after a backup by hand")

    expect("wukong-backup.service", machine.run("systemctl list-timers"))
    before = machine.run("ls /backups | wc -l").strip()
    soon = "/run/systemd/system/wukong-backup.timer.d"
    machine.run(f"""
        mkdir {soon}; printf '[Timer]\\nOnActiveSec=1\\nAccuracySec=1\\n' >{soon}/soon.conf
        systemctl daemon-reload; systemctl restart wukong-backup.timer
        for _ in $(seq 120); do [ $(ls -d /backups/*Z | wc -l) -gt {before} ] && break; sleep 1; done
        while [ $(systemctl is-active wukong-backup) = activating ]; do sleep 1; done
        rm -r {soon}; systemctl daemon-reload
        [ $(ls -d /backups/*Z | wc -l) -gt {before} ] && ! systemctl is-failed wukong-backup
    """)
    say("ok: the timer takes a backup")

    chat(machine, "connect", str(CONNECTIONS))
    say(f"ok: {CONNECTIONS:,} clients are connected through nginx at once, and each gets a message")

    machine.run("sed -i 's/OverdueAfter: 3h/OverdueAfter: 3x/' /var/lib/wukong/wk.yaml")
    expect("Job for wukong.service failed", machine.run("systemctl restart wukong", succeeds=False))
    machine.run("sed -i 's/OverdueAfter: 3x/OverdueAfter: 3h/' /var/lib/wukong/wk.yaml; systemctl restart wukong")
    say("ok: a typo fails `systemctl restart`")


def lose_the_disk(machine: Machine) -> None:
    """Replace the server's home with one that has only wk.yaml, as if that were put back on an unmounted disk."""
    machine.run("""
        systemctl stop wukong
        mv /var/lib/wukong /var/lib/unmounted
        install -d --owner=wukong --group=wukong -m 700 /var/lib/wukong
        cp -p /var/lib/unmounted/wk.yaml /var/lib/wukong
        systemctl start wukong
        for _ in $(seq 30); do systemctl show wukong -P StatusText | grep 'has had data' && break; sleep 1; done
    """)
    expect("/var/lib/wukong-marks", machine.run("systemctl show wukong -P StatusText"))
    expect("START_EMPTY", machine.run("su - wukong -c 'wukong doctor'", succeeds=False))
    machine.run("""
        systemctl stop wukong
        rm -r /var/lib/wukong
        mv /var/lib/unmounted /var/lib/wukong
        systemctl start wukong
    """)
    chat(machine, "find", "second.txt")
    say("ok: without its disk, the server waits and says why")


def check_closed_after_reboot(machine: Machine) -> None:
    machine.reboot()
    machine.run("systemctl is-active wukong nginx app wukong-backup.timer", succeeds=False)


def restore(machine: Machine, guide: Guide) -> None:
    """Follow the written recovery on the same machine, which reboots while it has no data."""

    def follow(*headings: str) -> None:
        steps = [block for each in ("Prepare a shell", *headings) for block in guide.blocks("restoring.md", each)]
        machine.run("".join(steps), timeout_s=RESTORE_TIMEOUT_S)

    follow("Close the site", "Recover by hand")
    machine.run("rm -rf /var/lib/wukong/wukongdata")
    check_closed_after_reboot(machine)
    follow("Create the new cluster", "On one machine")
    # Otherwise a wait that needs the app could end before the server has missed it.
    machine.run("while su - wukong -c 'wukong cluster status --check'; do sleep 1; done", timeout_s=RESTORE_TIMEOUT_S)
    follow("Finish a restore", "Open the site")
    machine.reboot()
    machine.run("systemctl is-active wukong-backup.timer")
    chat(machine, "find", "first.txt")
    chat(machine, "find", "second.txt")
    say("ok: a restore with a reboot and a stopped app brings back the messages and files")


def prepare_new_machine(machine: Machine, guide: Guide) -> None:
    """Remove what `wukong setup`, certbot and the server have written, and install the saved files again."""
    machine.run("""
        systemctl disable --now wukong wukong-backup.timer app
        mkdir /srv/saved
        mv /var/lib/wukong/wk.yaml /etc/wukong/backup.env /srv/saved
        cp /srv/app/backend.env /srv/saved
        rm -r /var/lib/wukong/wukongdata /etc/systemd/system/wukong* /etc/nginx/conf.d/wukong.conf
        systemctl daemon-reload
        cp /etc/letsencrypt/live/im.example.com/fullchain.pem /etc/nginx/im.example.com.pem
        cp /etc/letsencrypt/live/im.example.com/privkey.pem /etc/nginx/im.example.com.key
        certbot delete --non-interactive --cert-name im.example.com
    """)
    # An operator may have prepared the shell already.
    steps = guide.block("restoring.md", "Prepare a shell") + "cd /srv/saved\n"
    machine.run_and_agree(steps + guide.block("restoring.md", "Prepare a new machine"))
    expect("masked", machine.run("systemctl reload-or-restart nginx", succeeds=False))
    check_closed_after_reboot(machine)
    say("ok: a prepared machine stays closed after a reboot, and after setup's command for nginx")


def complete_new_machine(machine: Machine, guide: Guide) -> None:
    """Replace the saved certificate with one that certbot renews."""
    start_certificate_authority(machine)
    machine.run(guide.block("install.md", "Put nginx in front") + guide.block("install.md", "Get a certificate"))
    saved, folder = "/etc/nginx/im.example.com", "/etc/letsencrypt/live/im.example.com"
    expect(f"{saved}.pem", machine.run(f"cat {lost_machine.SITE_FILE}"))
    machine.run(f"""
        sed -i 's|{saved}.pem|{folder}/fullchain.pem|; s|{saved}.key|{folder}/privkey.pem|' {lost_machine.SITE_FILE}
        systemctl reload nginx
    """)
    check_renewal(machine)
    say("ok: certbot takes over from the saved certificate")


def move_directories(machine: Machine) -> None:
    """Check that systemd reads unusual paths as `wukong setup` means them."""
    files, backups = "/mnt/shared 100%h $HOME", "/srv/old 100%h ${HOME} `id`"
    machine.run(f"""
        systemctl stop wukong
        cp -a /var/lib/wukong/wukongdata/files '{files}'
        sed -i 's|^  files:|&\\n    dir: {files}|' /var/lib/wukong/wk.yaml
        sed -i 's|allow 127.0.0.1;|&\\n        allow 192.0.2.7;|' {lost_machine.SITE_FILE}
        wukong setup --yes --backups '{backups}'
        grep 192.0.2.7 {lost_machine.SITE_FILE}
        systemctl daemon-reload; systemctl start wukong; systemctl start wukong-backup
        wukong backup verify '{backups}'
    """)
    chat(machine, "send", "third.txt")
    if changed := json.loads(machine.run("wukong setup --json"))["changed"]:
        raise Failed(f"a second run of `wukong setup` should change nothing, but it changed {changed}")
    say("ok: files and backups work in other directories")


def let_certificate_expire(machine: Machine) -> None:
    """The service must reach nginx from its sandbox, and get the certificate of its own site instead of the default."""
    folder = "/etc/letsencrypt/live/im.example.com"
    trust_own_certificate(machine, "im.example.com", f"{folder}/fullchain.pem", f"{folder}/privkey.pem", days=5)
    status = "su - wukong -c 'wukong cluster status --check'"
    machine.run(f"systemctl reload nginx; for _ in $(seq 60); do {status} | grep certificate && break; sleep 1; done")
    expect("the TLS certificate of its proxy expires in 4 d", machine.run(status))
    say("ok: the status warns of nginx's certificate, and still lets the node stop")


def install_earlier(machine: Machine, earlier: Guide, wheel: Path) -> None:
    """Follow the earlier release's own guide, with a certificate that the operator already has."""
    machine.copy_in(wheel, f"release/{wheel.name}")
    machine.run(f"apt install {' '.join(earlier.packages('Get a certificate'))}")
    trust_own_certificate(machine, "im.example.com", "/etc/nginx/im.example.com.pem", "/etc/nginx/im.example.com.key")
    for heading in ("Install the command", "Create a configuration"):
        machine.run(earlier.block("install.md", heading), "/srv/release")
    machine.run_and_agree(earlier.block("install.md", "Start the server"))
    machine.run(earlier.block("install.md", "Put nginx in front"))
    move_app(machine, earlier)
    chat(machine, "send", "before.txt")
    take_backup(machine)
    say(f"ok: {EARLIER_VERSION} is installed by its own guide, on {machine.run('/opt/wukong/bin/python -V').strip()}")


def upgrade(machine: Machine, guide: Guide, wheel: Path) -> None:
    choose, install_venv, switch, restart = guide.blocks("upgrading.md", "Upgrade node by node")
    choose = choose.replace("/path/to/FILE.whl", machine.copy_in(wheel, wheel.name))
    version = wheel.name.split("-")[1]

    def check(version: str, python: str, name: str) -> None:
        expect(version, machine.run("wukong version"))
        expect(f'"version":"{version}"', machine.run("wukong cluster status --json"))
        expect(python, machine.run("readlink /proc/$(systemctl show wukong -P MainPID)/exe"))
        chat(machine, "find", "before.txt")
        chat(machine, "send", name)
        take_backup(machine)

    machine.run(guide.block("install.md", "Install uv"))
    machine.run(f"{choose}RELEASE=missing.whl\n{install_venv}", succeeds=False)
    # This repeats the installation into the same venv.
    machine.run(choose + install_venv)
    machine.run_and_agree(choose + switch)
    machine.run("grep -a /opt/wukong-first/bin/python /proc/$(systemctl show wukong -P MainPID)/cmdline")
    say("ok: a failed installation can be repeated, and the server goes on in its own venv")

    machine.run(restart)
    check_venv(machine)
    check(version, "/uv/python/", "upgraded.txt")
    say(f"ok: the upgrade to {version} on uv's Python, and a backup")

    switch_back, restart_old = guide.blocks("upgrading.md", "Roll back")
    machine.run_and_agree(switch_back)
    machine.run(restart_old)
    check(EARLIER_VERSION, "/usr/bin/python3", "back.txt")
    chat(machine, "find", "upgraded.txt")
    say(f"ok: the rollback to {EARLIER_VERSION}, and a backup")

    stop, _, start, wait, *_ = guide.blocks("upgrading.md", "Upgrade from 0.15 or older")
    machine.run(choose + install_venv + stop)
    machine.run_and_agree(choose + switch)
    machine.run(start + wait)
    machine.run_and_agree(guide.block("upgrading.md", "Complete the upgrade"))
    machine.run(guide.block("upgrading.md", "Update Python"))
    check(version, "/uv/python/", "again.txt")
    chat(machine, "find", "back.txt")
    say("ok: the commands for a full stop, for the switch of the log format, and for updates of Python")


def check_out(directory: Path, commit: str) -> Guide:
    """Make a repository with only this commit's files, which the guide's git URL can name."""
    directory.mkdir()
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    git = ["git", "-C", str(directory), "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for command in (["init", "--quiet"], ["add", "--force", "."], ["commit", "--quiet", "--message", commit]):
        subprocess.run([*git, *command], check=True)
    return Guide(directory)


def run(work: Path, downloads: Downloads, wheel: Path | None, only: str | None) -> None:
    guide, earlier = check_out(work / "clone", "HEAD"), check_out(work / "earlier", EARLIER_COMMIT)
    say(f"fetching Debian {downloads.release} and the packages")
    downloads.fetch_base()
    for_serving = [guide.packages("Install uv", "Get a certificate"), ["pebble", *other_sites.PACKAGES]]
    others = [guide.packages("From a git URL"), earlier.packages("Get a certificate"), lost_machine.PACKAGES]
    downloads.fetch_debs([*for_serving, *others])
    downloads.fetch_python()
    # pipx puts the last two into its own venv.
    downloads.fetch_wheels(guide.checkout, UV_PYTHON, *APP_PACKAGES, "uv", "pip", "wheel")
    downloads.fetch_wheels(earlier.checkout, downloads.debian_python, *APP_PACKAGES)
    for each in (guide, earlier):
        downloads.build_wheel(each.checkout / "sdk")
    if wheel is None:
        with fresh_machine(work / "builder", downloads) as machine:
            wheel = build_wheel(machine, guide, downloads.base.parent)
    if only in (None, "install"):
        with fresh_machine(work / "server", downloads) as machine:
            install(machine, guide, wheel)
            use(machine, guide)
            operate(machine, guide)
            lose_the_disk(machine)
            restore(machine, guide)
            prepare_new_machine(machine, guide)
            restore(machine, guide)
            complete_new_machine(machine, guide)
            move_directories(machine)
            let_certificate_expire(machine)
    if only in (None, "recovery"):
        with fresh_machine(work / "lost", downloads) as machine:
            install(machine, guide, wheel)
            lost_machine.run_site(machine, guide, work / "kept")
        with fresh_machine(work / "new", downloads) as machine:
            lost_machine.recover(machine, guide, wheel, work / "kept")
    if only in (None, "upgrade"):
        with fresh_machine(work / "upgraded", downloads) as machine:
            install_earlier(machine, earlier, downloads.build_wheel(earlier.checkout))
            upgrade(machine, guide, wheel)


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test-systemd", description=f"{__doc__} It tests the last commit.")
    parser.add_argument("--cache", type=Path, help="keep the base system, the packages and the wheel in this directory")
    parser.add_argument("--wheel", type=Path, help="install this wheel instead of building one")
    parser.add_argument("--only", choices=["install", "recovery", "upgrade"], help="run only this scenario")
    parser.add_argument("--debian", type=int, choices=RELEASES, help="test only this release instead of all")
    options = parser.parse_args()
    if os.geteuid() != 0 or not all(map(shutil.which, ["debootstrap", "systemd-nspawn", "micromamba"])):
        say("skipped: this needs root, micromamba, and on Debian: apt install debootstrap systemd-container")
        return EXIT_SKIPPED
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are stopped and deleted
    # /tmp may be too small, or forbid devices.
    with TemporaryDirectory(prefix="wukong-systemd-", dir="/var/tmp") as work:
        try:
            for release in [options.debian] if options.debian else RELEASES:
                downloads = Downloads((options.cache or Path(work, "cache")).absolute(), release)
                (folder := Path(work, str(release))).mkdir()
                run(folder, downloads, options.wheel, options.only)
        except Failed as failure:
            say(f"FAILED: {''.join(traceback.format_exception(failure))}")
            return 1
    say("passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
