"""The job saves the site's settings with restic, and `wukong setup --restore` recovers the site below another root."""

import os
import shlex
import shutil
import signal
import sys
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from tests.scenarios.recovery.accidents.cluster import wait_until
from tests.scenarios.recovery.accidents.commands import Done
from tests.scenarios.recovery.accidents.site import Site
from tests.support import second_user
from tests.support.server import ROOT
from wukong.cli.backup.restic import Repository
from wukong.cli.backup.saved_settings import save_settings

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(sys.platform != "linux", reason="the job is for Linux")]

HOME = "var/lib/wukong"
DATA = f"{HOME}/wukongdata/data"
UNIT = "etc/systemd/system/wukong.service"
OVERRIDE = "etc/systemd/system/wukong.service.d/override.conf"
NGINX_SITE = "etc/nginx/conf.d/wukong.conf"
SECRETS = ["a" * 32, "b" * 32]


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def read_tree(folder: Path) -> dict[Path, tuple[int, int]]:
    return {each: (each.stat().st_ino, each.stat().st_mtime_ns) for each in folder.rglob("*")}


class Recovery:
    """A live site with the settings of a production server, and the root directory of a new machine."""

    def __init__(self, site: Site) -> None:
        self.site, self.root = site, site.shell.new_path("machine")
        self.repository = Path(site.shell.variables["RESTIC_REPOSITORY"])
        self.config = self.configure()
        self.backup_env = self.write_job_settings()

    def configure(self, wukong: dict[str, object] | None = None, **settings: object) -> Path:
        live = self.site.cluster.nodes[0].settings
        own = {"files": {"url": "https://im.example.com"}}
        usual = {
            "rootDir": f"/{HOME}/wukongdata",
            "httpAddr": "127.0.0.1:28001",
            "addr": "tcp://127.0.0.1:28002",
            "wsAddr": "ws://127.0.0.1:28003",
            "external": {"wsAddr": "wss://im.example.com/ws"},
            "managerToken": live["managerToken"],
            "backendToken": "the-token-of-the-backend",
            "cluster": {"nodeId": 1},
            "wukong": own | {"tokenSecret": SECRETS} | (wukong or {}),
        }
        return write(self.site.shell.new_path("settings") / "wk.yaml", yaml.safe_dump(usual | settings))

    def write_job_settings(self, script: str = "", **changes: str) -> Path:
        names = "PATH", "RESTIC_REPOSITORY", "RESTIC_PASSWORD"
        variables = {name: self.site.shell.variables[name] for name in names} | changes
        lines = "".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items())
        return write(self.site.shell.new_path("backup.env"), lines + script)

    def run_job(self) -> Done:
        self.site.shell.variables["BACKUP_CONFIG"] = str(self.config)
        return self.site.wukong("backup", "job", self.site.backups, *self.site.cluster.api)

    def save_settings(self, files: dict[str, str | None]) -> None:
        """Save the settings like the job on a machine with these files. None stands for an unreadable one."""
        machine, tags = self.site.shell.new_path("old"), self.site.list_snapshots()[0]["tags"]
        for name, text in files.items():
            if text is None:
                (machine / name).mkdir(parents=True)
            else:
                write(machine / name, text)
        installation = next(each for each in tags if each.startswith("installation=")).partition("=")[2]
        with pytest.MonkeyPatch.context() as patch, self.config.open() as lock:
            for name, value in (self.site.shell.variables | {"NOW": self.site.shell.next_time()}).items():
                if name != "TZ":
                    patch.setenv(name, value)
            save_settings(Repository(self.site.backups, installation, "", lock.fileno()), self.config, machine)

    def arguments(self, backup_env: Path | None = None) -> tuple[object, ...]:
        return "setup", "--root", self.root, "--restore", backup_env or self.backup_env

    def restore(self, *options: object, backup_env: Path | None = None, limit_bytes: int = -1) -> Done:
        return self.site.shell.wukong(ROOT, *self.arguments(backup_env), "--yes", *options, limit_bytes=limit_bytes)

    def check_failure(self, done: Done, *words: str) -> None:
        assert done.status and all(each in done.output for each in words), done.output
        assert not (self.root / UNIT).exists() and not (self.root / DATA / "node.json").exists()

    def check_refusal(self, reason: str, *options: object) -> None:
        self.check_failure(self.restore(*options), reason, '"Recover by hand" in docs/restoring.md')

    def start_server(self) -> None:
        """Replace the live server with one that has the restored directories, and compare its messages and files."""
        old, new = self.site.cluster, self.site.new_cluster()
        old.kill()
        for source, target in ((DATA, new.nodes[0].data_dir), (f"{HOME}/wukongdata/files", new.store.path)):
            shutil.copytree(self.root / source, target, dirs_exist_ok=True)
        new.history, self.site.cluster = old.mark(), new
        new.start()
        assert new.unharmed_files()
        new.check_downloads(new.unharmed_files())


@pytest.fixture
def recovery(backed_up_site: Site) -> Recovery:
    return Recovery(backed_up_site)


def succeed(done: Done) -> Done:
    assert done.status == 0, done.output
    return done


def test_the_job_saves_the_settings_only_in_the_repository_and_before_the_data(recovery: Recovery) -> None:
    site = recovery.site
    assert not any("wukong-settings" in each["tags"] for each in site.list_snapshots())
    # restic chooses the times in this run, because the order matters.
    wrapper = site.backups.with_name("restic")
    wrapper.write_text(wrapper.read_text().replace(' --time "$NOW"', ""))
    succeed(recovery.run_job())
    assert not any(SECRETS[0].encode() in each.read_bytes() for each in site.backups.rglob("*") if each.is_file())
    saved = site.shell.restic("dump", "--tag", "wukong-settings", "latest", "wk.yaml")
    assert saved.stdout == recovery.config.read_text()
    site.shell.paste(f"restic restore latest --target {recovery.root}")
    succeed(site.wukong("backup", "verify", recovery.root))

    recovery.config.unlink()
    done = recovery.run_job()
    assert done.status and "Failed: the copy of the settings." in done.output and "copied the directory" in done.output


def test_the_settings_of_a_retired_installation_expire_too(recovery: Recovery) -> None:
    site = recovery.site
    succeed(recovery.run_job())
    old = max(site.backups.glob("*Z"))
    site.cluster.kill()
    site.cluster = site.new_cluster()
    site.cluster.start()
    succeed(site.wukong("backup", site.backups, *site.cluster.api))
    succeed(site.wukong("backup", "retire", old, "--installation"))
    site.shell.day += 1
    (site.backups / ".last-copy-day").unlink()
    succeed(recovery.run_job())
    assert sum("wukong-settings" in each["tags"] for each in site.list_snapshots()) == 1


def test_a_recovery_beside_the_live_site_only_reads_the_repository_and_starts_nothing(recovery: Recovery) -> None:
    site, root = recovery.site, recovery.root
    plugin = write(site.shell.new_path("root") / "plugins/filter.wkp", "")
    recovery.config = recovery.configure(
        {
            "tokenPublicKey": "/etc/keys/login.pem",
            "files": {"url": "https://im.example.com", "dir": f"/{HOME}/wukongdata/files"},
        },
        rootDir=str(plugin.parents[1]),
        dataDir=f"/{DATA}",
    )
    (root / plugin.parents[1].relative_to("/")).mkdir(parents=True)
    from_certbot = "/etc/letsencrypt/live/im.example.com/fullchain.pem"
    files = {
        NGINX_SITE: f"ssl_certificate /etc/tls/site.pem;\nssl_certificate {from_certbot};\ndeny all;\n",
        OVERRIDE: "[Service]\n#Environment=WK_MODE=x\n",
    }
    recovery.save_settings({**files, "etc/systemd/system/wukong-backup.service.d/secret.conf": None})
    before = read_tree(recovery.repository)
    unconfirmed = site.wukong(*recovery.arguments())
    recovery.check_failure(unconfirmed, "The newest entry", "Settings: saved", "backups stay in", "Confirm with")

    done = succeed(recovery.restore())
    assert read_tree(recovery.repository) == before
    for words in ("login.pem", "site.pem", "filter.wkp", "secret.conf", "old machine is off", "first value of"):
        assert words in done.stdout
    assert "opens the site immediately" not in done.stdout
    assert "certbot certonly" in done.stdout and from_certbot not in done.stdout
    assert (root / HOME / "wk.yaml").read_text() == recovery.config.read_text()
    backend = f"WK_BACKENDTOKEN=the-token-of-the-backend\nWK_WUKONG_TOKENSECRET={SECRETS[0]}\n"
    assert (root / HOME / "backend.env").read_text() == backend
    assert {(root / HOME / name).stat().st_mode & 0o777 for name in ("wk.yaml", "backend.env")} == {0o600}
    assert {name: (root / "etc/wukong-restore" / name).read_text() for name in files} == files
    installed = {
        each.name for each in (root / "etc").rglob("*") if not each.is_dir() and "wukong-restore" not in each.parts
    }
    assert installed == {"backup.env", "wukong.service", "wukong-backup.service", "wukong-backup.timer"}

    data = read_tree(root / DATA)
    commands = succeed(recovery.restore("--json")).json["next"]
    assert read_tree(root / DATA) == data
    # The manual has two more lines, and users can chat before the last command.
    assert len(commands) <= 8 and "wukong-backup.timer" in commands[-1]

    # The data of this rehearsal must not go online later, when there are newer backups.
    site.chat()
    succeed(recovery.run_job())
    done = recovery.restore()
    assert done.status and "from other backups" in done.output and read_tree(root / DATA) == data


def test_a_second_run_refuses_an_earlier_result_that_does_not_fit_any_more(recovery: Recovery) -> None:
    recovery.save_settings({})
    succeed(recovery.restore())
    data_dir, files_dir = recovery.root / DATA, recovery.root / HOME / "wukongdata/files"
    moved_files = recovery.configure({"files": {"url": "https://im.example.com", "dir": "/data/files"}})
    runs = [recovery.restore("--config", each) for each in (moved_files, recovery.configure(cluster={"nodeId": 7}))]
    shutil.rmtree(files_dir)
    runs.append(recovery.restore())
    assert [each.status for each in runs] == [1, 1, 1]
    assert f"move {data_dir} and {files_dir} aside" in runs[-1].output

    shutil.rmtree(data_dir)
    succeed(recovery.restore())
    recovery.start_server()


def test_a_second_run_offers_no_override_that_the_site_has_removed_since(recovery: Recovery) -> None:
    for name in (OVERRIDE.replace("override", "removed"), OVERRIDE):
        recovery.save_settings({name: "[Service]\n"})
        succeed(recovery.restore())
    assert [each.name for each in (recovery.root / "etc/wukong-restore").rglob("*.conf")] == ["override.conf"]


@pytest.mark.cluster
def test_the_backups_of_a_cluster_are_refused_even_if_the_configuration_lists_no_other_node(
    starts_server: None, tmp_path: Path
) -> None:
    """The first node has such a configuration if the others have joined through cluster.seed."""
    with closing(Site(tmp_path, 1, 3, None)) as site:
        site.cluster.start()
        recovery = Recovery(site)
        succeed(recovery.run_job())
        recovery.check_refusal("a cluster of 3 nodes")


def test_a_snapshot_that_is_dated_in_the_future_does_not_hide_the_backups_of_a_recovered_site(
    recovery: Recovery,
) -> None:
    site = recovery.site
    succeed(recovery.run_job())
    succeed(recovery.restore())
    # The lost machine had a wrong clock during its last copy.
    tags = ",".join(site.list_snapshots()[0]["tags"])
    site.shell.paste(f"cd {site.backups}; NOW='2100-01-01 00:00:00' restic backup . --host wukong --tag {tags}")
    recovery.start_server()
    site.chat()
    site.backups, recovery.root = recovery.root / "backups", site.shell.new_path("machine")
    succeed(recovery.run_job())
    recovery.check_refusal("dated in the future")


def test_it_says_when_it_relies_on_local_backups_or_cannot_fetch_them(recovery: Recovery) -> None:
    recovery.save_settings({})
    local = shutil.copytree(recovery.site.backups, recovery.root / "backups", ignore=shutil.ignore_patterns("files"))
    done = recovery.restore()
    assert done.status == 1 and f"{local} already has 2 backups" in done.output, done.output
    done = recovery.restore("--config", recovery.config, backup_env=write(recovery.root / "empty.env", ""))
    assert "specify no repository" in done.output

    recovery.root = recovery.site.shell.new_path("machine")
    max((recovery.repository / "data").glob("*/*"), key=lambda each: each.stat().st_size).unlink()
    recovery.check_failure(recovery.restore(), "If the repository is damaged")


def test_a_configuration_that_is_already_in_place_becomes_private(recovery: Recovery) -> None:
    config = write(recovery.root / HOME / "wk.yaml", recovery.config.read_text())
    config.chmod(0o644)
    succeed(recovery.restore("--config", config))
    assert config.stat().st_mode & 0o777 == 0o600


def test_after_each_failure_a_second_run_recovers_the_site_and_its_backups_resume(recovery: Recovery) -> None:
    site, root = recovery.site, recovery.root
    site.chat()
    recovery.check_failure(recovery.restore(), "contains no settings", "--config")
    succeed(recovery.run_job())
    for change in ({"RESTIC_PASSWORD": "wrong"}, {"RESTIC_REPOSITORY": str(root / "unmounted")}):
        done = recovery.restore(backup_env=recovery.write_job_settings(**change))
        recovery.check_failure(done, "Fatal", "Check the repository's address and password")

    # The disk is full, first for restic and then for the restore.
    wrapper = site.backups.with_name("restic")
    script = wrapper.read_text()
    limit = """case "$*" in *.unfinished*) trap '' XFSZ; ulimit -f 1; set -- "$@" --no-cache; esac"""
    wrapper.write_text(script.replace("ulimit -f unlimited", limit))
    recovery.check_failure(recovery.restore(), f"free space in {root}/backups")
    assert os.listdir(root / "backups") == [".lock"]
    wrapper.write_text(script)
    recovery.check_failure(recovery.restore(limit_bytes=4_096), "File too large")

    # The restore waits for this copy of an upload, when it has already written the messages.
    backups = read_tree(root / "backups")
    copies = [each for each in (root / "backups").glob("*/files/**/*") if each.is_file()]
    photo = max(each for each in copies if each.read_bytes() == b"its bytes")
    aside = photo.rename(site.shell.new_path("photo"))
    os.mkfifo(photo)
    log = site.shell.new_path("killed")
    first = site.shell.start(ROOT, (*recovery.arguments(), "--yes"), log)
    with photo.open("wb", buffering=0) as pipe:
        first.send_signal(signal.SIGKILL)
        first.wait(60)

        def has_child_ended() -> bool:
            try:
                return not pipe.write(b"x")
            except BrokenPipeError:
                return True

        wait_until(has_child_ended, "the end of the child process")
    assert (root / DATA / "store").exists() and not (root / UNIT).exists()
    aside.replace(photo)
    # A server that is started by mistake refuses the directory, but leaves its lock.
    (root / DATA / "lock").touch()

    succeed(recovery.restore())
    assert all(read_tree(root / "backups")[each] == backups[each] for each in copies)
    recovery.start_server()
    succeed(site.wukong("backup", "job", root / "backups", *site.cluster.api))

    # Once a server has used the data, it no longer counts as the result of an earlier run.
    shutil.copy(site.cluster.nodes[0].data_dir / "node.json", root / DATA)
    assert "already contains data" in recovery.restore().output


def test_without_restic_it_restores_the_local_backups_and_reports_missing_uploads(recovery: Recovery) -> None:
    root, no_restic = recovery.root, write(recovery.site.shell.new_path("backup.env"), "KEEP_FULL_BACKUPS=3\n")
    shutil.copytree(recovery.site.backups, root / "backups", ignore=shutil.ignore_patterns("files"))
    write(root / HOME / "wk.yaml", "# an earlier attempt\n")
    for _ in range(2):
        done = recovery.restore("--config", recovery.config, backup_env=no_restic)
        assert done.status == 1 and "no backup has an intact copy: 1 file" in done.stdout, done.output
    assert "opens the site immediately" in done.stdout
    assert (root / UNIT).exists() and (root / DATA / "node.json").exists()
    assert [each.read_text() for each in (root / HOME).glob("wk.yaml.old-*")] == ["# an earlier attempt\n"]


def test_it_leaves_each_unusual_case_to_the_written_procedure(recovery: Recovery) -> None:
    site, root, variable = recovery.site, recovery.root, "[Service]\nEnvironment=WK_DATADIR=/mnt/data\n"
    recovery.save_settings({})
    for name, reason in {
        f"{DATA}/store/CURRENT": "already contains data",
        f"{HOME}/wukongdata/files/photo": "cannot be used for the uploaded files",
        "etc/systemd/system/multi-user.target.wants/wukong.service": "is enabled",
        NGINX_SITE: "nginx already has",
        OVERRIDE: "sets WK_ variables",
    }.items():
        path = write(root / name, variable)
        recovery.check_refusal(reason)
        path.unlink()
        path.parent.rmdir()
    nodes = {"nodeId": 1, "secret": "s" * 32, "initNodes": ["1@127.0.0.1:28011", "2@127.0.0.1:28012"]}
    recovery.check_refusal("of a cluster", "--config", recovery.configure(cluster=nodes))
    bucket = {"url": "https://im.example.com", "s3": {"bucket": "files", "endpoint": "http://127.0.0.1:28013"}}
    recovery.check_refusal("in a bucket", "--config", recovery.configure({"files": bucket}))

    recovery.save_settings({OVERRIDE: variable})
    recovery.check_refusal("the saved override")
    recovery.save_settings({OVERRIDE: "[Service]\nEnvironmentFile=-/etc/wukong/server.env\n"})
    recovery.check_refusal("may set WK_ variables")
    recovery.save_settings({OVERRIDE: None})
    recovery.check_refusal("the job could not read")
    site.shell.paste("restic tag --tag wukong --add wukong-diverged")
    recovery.check_refusal("have diverged")
    # Only the tags show that the newest snapshot is of a server that has started empty.
    site.cluster.kill()
    site.cluster, site.backups = site.new_cluster(), root / "empty"
    site.backups.mkdir()
    site.cluster.start()
    recovery.run_job()
    recovery.check_refusal("several installations")
    shutil.copytree(site.backups, root / "backups", dirs_exist_ok=True)
    recovery.backup_env = recovery.write_job_settings(RESTIC_REPOSITORY="none")
    recovery.check_refusal("two installations", "--config", recovery.config)


@pytest.mark.skipif(not second_user.is_available(), reason="this user cannot run the program as another user")
def test_nothing_that_the_user_of_the_job_can_write_is_trusted_by_root(recovery: Recovery) -> None:
    root = recovery.root
    recovery.save_settings({OVERRIDE: "[Service]\nUser=root\n"})
    (root / HOME).mkdir(parents=True)
    link, private = root / HOME / "link.env", write(root / "private", "PRIVATE=1\n")
    private.chmod(0o600)
    link.symlink_to(private)
    second_user.give_to(second_user.NOBODY, root / HOME, recovery.repository)
    recovery.check_failure(recovery.restore(backup_env=link), "Permission denied")

    drop_in = recovery.configure(logger={"dir": "/etc/systemd/system/cron.service.d"})
    recovery.check_failure(recovery.restore("--config", drop_in), "unusual place")
    assert not (root / "etc").exists()

    script = 'echo "$(id -u) $(id -G) ${WUKONG_TOKEN:-}" > ~/seen; printf "\\033[2J\\n"\n'
    # In root's home, a copy that was made with tar or rsync still belongs to the job's user.
    backup_env = write(root / "root/backup.env", recovery.write_job_settings(script).read_text())
    backup_env.parent.chmod(0o700)
    second_user.give_to(second_user.NOBODY, backup_env)
    assert "\033" not in succeed(recovery.restore(backup_env=backup_env)).output
    assert (root / HOME / "seen").read_text().split() == [str(second_user.NOBODY)] * 2
    written = [root / "etc/wukong/backup.env", *(root / HOME).rglob("*"), *(root / "backups").rglob("*")]
    assert {each.lstat().st_uid for each in written} == {second_user.NOBODY}
    saved = (root / "etc/wukong-restore").stat()
    assert (saved.st_uid, saved.st_mode & 0o777) == (0, 0o700) and not (root / OVERRIDE).exists()
