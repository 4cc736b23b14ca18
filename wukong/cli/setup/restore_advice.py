"""What `wukong setup --restore` leaves to the operator: the files to provide, and the commands to run."""

import os
import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from wukong.cli.backup.saved_settings import NGINX_FILES, NOT_SAVED
from wukong.cli.setup import nginx, nginx_site
from wukong.cli.setup.plan import USER, Plan
from wukong.cli.setup.services import HOME
from wukong.config import Config
from wukong.util import paths
from wukong.util.printable import printable

SAVED_FOLDER: Final = Path("/etc/wukong-restore")
_NEEDED_FILE: Final = re.compile(
    r'^\s*(?:ssl_\w*certificate\w*\s+|\w+_file\s+|include\s+|EnvironmentFile=-?)"?(/[^\s;"*]+)[\s;"]', re.MULTILINE
)


class Step(NamedTuple):
    text: str
    commands: list[str]

    def __str__(self) -> str:
        return "\n".join([f"- {self.text}", *(f"    {each}" for each in self.commands)])


def list_lacking(plan: Plan, config: Config, settings: Mapping[str, bytes]) -> list[str]:
    """Return the lines that list what the settings need, but neither the backup nor this machine has."""
    wss = config.wss_config
    needed = dict.fromkeys(config.wukong.token_public_keys, "wukong.tokenPublicKey")
    needed |= {wss.cert_file: "wssConfig.certFile", wss.key_file: "wssConfig.keyFile"} if config.wss_addr else {}
    for name, content in settings.items():
        text = content.decode(errors="replace")
        if name == NOT_SAVED:
            needed |= dict.fromkeys(text.splitlines(), "a plugin, or a file that the job could not read")
        elif name.startswith("etc/"):
            needed |= dict.fromkeys(_NEEDED_FILE.findall(text), f"used in {Path(name).name}")
    if host := _find_host(config):
        # The next steps get a new certificate, and a copy of the old one would be in certbot's way.
        needed = {path: why for path, why in needed.items() if Path(path).parent != nginx.CERTBOT_DIRECTORY / host}
    lacking = [
        f"{path} ({why})"
        for path, why in needed.items()
        if not os.path.exists(plan.locate(Path("/", path)))  # ignores errors: an unreachable file is listed too
    ]
    lacking += [f"the plugin {hook.plugin} (wukong.beforeSend)" for hook in config.wukong.pre_send_hooks if hook.plugin]
    heading = ["The settings need these files, which the backup doesn't contain:"] if lacking else []
    return heading + [f"  {printable(each)}" for each in lacking]


def list_next_steps(plan: Plan, config: Config, saved: list[str], missing_files: str) -> tuple[list[str], list[Step]]:
    """Return the warnings, and the steps that put the site online. saved: the names of the files in SAVED_FOLDER."""
    host, sites = _find_host(config), [name for name in saved if name in NGINX_FILES]
    notes = [f"Not restored, because no backup has an intact copy: {missing_files}."] if missing_files else []
    notes.append(
        "Nothing was started. In a rehearsal, stop here, and delete the restored and fetched files, because they "
        "contain your secrets and your users' messages. Continue only if the old machine is off and stays off, "
        "because a second server repeats webhooks, and its backup job makes the other machine's job fail."
    )
    listeners = filter(None, (config.tcp_addr, config.ws_addr, config.wss_addr))
    if not (host and sites and all(each.is_loopback for each in listeners)):
        notes.append(
            "If clients connect without Wukong's nginx site, starting the server opens the site immediately. In that "
            "case, block them with a firewall until you have repeated the lost changes."
        )
    if len(config.wukong.token_secrets) > 1:
        notes.append("backend.env has the first value of wukong.tokenSecret. Change it if your backend uses another.")
    if not plan.is_for_this_machine:
        notes.append(f"The following steps are only for a machine that has {plan.root} as its root directory.")

    steps = []
    if len(saved) > len(sites):
        folder = SAVED_FOLDER / "etc/systemd/system"
        steps += [
            Step(
                f"Read the saved unit overrides. The user {USER} could have changed them, and they can run "
                "programs as root:",
                [f"tail -v -n +1 {folder}/*/* | cat -v"],
            ),
            Step(
                "If you recognize them, install them:",
                [f"cp -r {folder} /etc/systemd/ && systemctl daemon-reload"],
            ),
        ]
    check = shlex.join(["wukong", "files", "check"] if config.files_dir else ["wukong", "cluster", "status"])
    check += f" --api {shlex.quote(f'http://{config.http_addr.from_here}')}"
    steps += [
        Step(
            "Provide any files that are listed above for the server. Then start it, and check it:",
            [f"systemctl enable --now wukong && su - {USER} -c {shlex.quote(check)}"],
        ),
        Step(
            f"As the user {USER}, repeat the erasures, bans, logouts and revocations that the plan lists, and those "
            "since the backup.",
            [],
        ),
    ]
    if host:
        steps += _list_nginx_steps(plan, host, sites)
    steps.append(Step(f"Start your backend. Its secrets, if it has any, are in {HOME}/backend.env.", []))
    job = "systemctl enable --now wukong-backup.timer && systemctl start wukong-backup"
    return notes, [*steps, Step("Resume the backups:", [job])]


def _find_host(config: Config) -> str:
    """Return the name of the nginx site; empty if `wukong setup` cannot write one."""
    with suppress(ValueError):
        if url := nginx_site.find_site_url(config):
            return nginx_site.check_host(url)
    return ""


def _list_nginx_steps(plan: Plan, host: str, sites: list[str]) -> list[Step]:
    certbot = (
        f"certbot certonly --webroot -w /var/www/html -d {shlex.quote(host)} --deploy-hook 'systemctl reload nginx'"
    )
    certificate, key = nginx.own_certificate(nginx.DIRECTORY, host)
    has_own_certificate = paths.exists(plan.locate(certificate))
    commands = [certbot] * (not has_own_certificate) + ["wukong setup --only nginx"]
    alternative = "" if has_own_certificate else f" Instead of certbot, you can provide {certificate} and {key}."
    text = (
        f"Point {host} to this machine, and write the nginx site.{alternative} A reload of nginx or a reboot then "
        "opens the site, so skip the `next:` commands that setup prints:"
    )
    steps = [Step(text, commands)]
    if sites:
        compare = "; ".join(f"diff -u /{name} {SAVED_FOLDER / name} | cat -v" for name in sites)
        text = "Compare it with the saved site, and copy the changes that you recognize, such as access restrictions:"
        steps.append(Step(text, [compare]))
    else:
        steps.append(Step("No nginx site was saved, so add your own changes again, such as access restrictions.", []))
    return [
        *steps,
        Step("Open the site:", [f"sysctl -p {nginx.KERNEL_SETTINGS}; nginx -t && systemctl reload-or-restart nginx"]),
    ]
