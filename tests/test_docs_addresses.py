"""The problems and the addresses that the program prints lead to their procedures in the manual."""

import json
import re

import pytest

from scripts.docs.build_site import site_path
from tests.support.pages import DOCS, ROOT, anchor_of, anchors_of, links_of
from wukong.api.monitoring import health_rules

# What released versions name in messages, help texts, generated files and alerts.
PRINTED_ADDRESSES = [
    "api.md#retries",
    "backup.md#an-overdue-backup",
    "backup.md#install-the-job",
    "backup-jobs.md#back-up-and-restore-on-kubernetes",
    "calls.md",
    "clones.md#rehearse-without-a-network",
    "cluster.md#fronts-for-more-clients",
    "compatibility.md",
    "concepts.md",
    "configuration.md",
    "containers.md",
    "damaged-data.md#if-the-log-cant-be-saved",
    "damaged-data.md#recover-a-single-server",
    "damaged-data.md#recover-from-a-damaged-log",
    "damaged-data.md#repair-a-node-of-a-cluster",
    "disk-snapshots.md#a-node-exits-after-a-rollback",
    "disk-snapshots.md#i-have-booted-an-old-snapshot",
    "install.md",
    "migration.md",
    "node-failures.md#more-than-half-of-the-nodes-are-lost",
    "node-failures.md#replace-a-disk",
    "nodes.md#replace-a-node",
    "operating.md#get-alerts",
    "plugins.md",
    "resources.md#a-disk-that-fills-up",
    "retention.md#delete-old-messages",
    "retention.md#when-policies-are-applied",
    "security.md#change-a-secret-or-a-token",
    "security.md#starts-without-a-configuration-file",
    "troubleshooting.md#a-clock-that-jumps",
    "troubleshooting.md#a-failing-file-store",
    "troubleshooting.md#an-overdue-purge",
    "upgrading.md",
    "webhooks.md",
    "zh/damaged-data.md",
    "zh/resources.md",
]
# Those whose topic has moved: the page, the name of the section if it is printed, and the topic's address today.
MOVED = [
    ("backup.md", "", "backup-jobs.md#back-up-and-restore-on-kubernetes"),
    ("backup-jobs.md", "", "backup.md#install-the-job"),
    ("cluster.md", "", "containers.md"),
    ("cluster.md", "", "operating.md"),
    ("cluster.md", "More than half of the nodes are lost", "node-failures.md#more-than-half-of-the-nodes-are-lost"),
    ("cluster.md", "Replace a node", "nodes.md#replace-a-node"),
    ("containers.md", "", "kubernetes.md"),
    ("install.md", "", "local-setup.md"),
    ("operating.md", "A disk that fills up", "resources.md#a-disk-that-fills-up"),
    ("operating.md", "Backups", "backup.md#an-overdue-backup"),
    ("operating.md", "Files", "troubleshooting.md#a-failing-file-store"),
    ("restoring.md", "I have booted an old snapshot", "disk-snapshots.md#i-have-booted-an-old-snapshot"),
    ("retention.md", "Delete an account", "erasure.md#delete-an-account"),
    ("security.md", "", "channels.md#who-may-write-to-whom"),
    ("security.md", "", "connecting.md#tokens-that-your-backend-signs"),
]
# `"Section" in docs/page.md`, `docs/page.md, Section` and `docs/page.md#anchor`.
REFERENCE = re.compile(r'(?:"([A-Z][\w\' ]+)" in )?\bdocs/([\w/-]+\.md)(?:, ([A-Z][\w ]+)|#([\w-]+))?')


def exists(address: str) -> bool:
    name, _, anchor = address.partition("#")
    return (DOCS / name).exists() and (not anchor or anchor in anchors_of((DOCS / name).read_text()))


@pytest.mark.parametrize("address", PRINTED_ADDRESSES)
def test_an_address_that_a_released_program_prints_still_exists(address: str) -> None:
    assert exists(address)


@pytest.mark.parametrize(("page", "section", "target"), MOVED)
def test_a_printed_address_of_a_moved_topic_links_to_its_new_place(page: str, section: str, target: str) -> None:
    assert exists(f"{page}#{anchor_of(section)}") and exists(target)
    assert f"{section}]({target})" in (DOCS / page).read_text()


def test_the_site_redirects_the_printed_address_of_the_upgrade_notes_to_the_changelog() -> None:
    _, plugin = json.loads((ROOT / "scripts/docs/settings.json").read_text())["plugins"]
    assert plugin["redirects"]["redirect_maps"]["upgrade-notes.md"] == site_path(ROOT / "CHANGELOG.md").as_posix()


@pytest.mark.slow
def test_messages_and_deploy_files_name_current_pages_and_sections() -> None:
    files = [*ROOT.glob("wukong/**/*.py"), *ROOT.glob("wukong/static/console/*.js"), *ROOT.glob("deploy/**/*.y*ml")]
    addresses = {
        f"{page}#{anchor_of(before or after or anchor)}"
        for file in files
        for before, page, after, anchor in REFERENCE.findall(file.read_text().replace("\\'", "'"))
    }
    assert "nodes.md#replace-a-node" in addresses
    assert [address for address in addresses if not exists(address)] == []
    assert addresses & {f"{page}#{anchor_of(section)}" for page, section, _ in MOVED if section} == set()


def test_the_troubleshooting_page_links_every_problem_of_the_status_to_a_procedure() -> None:
    rows = re.findall(r"^\| (`.*`) \| .* \| (.*) \|$", (DOCS / "troubleshooting.md").read_text(), re.MULTILINE)
    listed = [name for names, advice in rows if links_of(advice) for name in re.findall(r"\w+", names)]
    assert sorted(listed) == sorted(rule.__name__ for rule in (*health_rules._cluster_rules, *health_rules._node_rules))
