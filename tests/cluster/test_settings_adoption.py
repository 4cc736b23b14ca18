"""Settings on which all nodes agree take effect by themselves, but an omitted key ends no protection."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.cluster.control_fakes import ReconcilerEnvironment
from tests.support.cluster import merged, running_cluster
from tests.support.http import open_api
from tests.support.stack import Stack
from tests.support.waiting import until
from tests.support.webhooks import webhook_receiver
from wukong.channel.commands import PutSettings
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.rows import Settings, encode
from wukong.cluster.configured_settings import ConfiguredSettings, node_protections
from wukong.cluster.settings import ClusterSettings
from wukong.cluster.settings_adoption import SettingsAdoption
from wukong.config import Config, load_config

WEBHOOK = {"WK_WEBHOOK_HTTPADDR": "http://127.0.0.1:1/"}
# Variables that start a protection, those that end it, and its field.
PROTECTIONS = [
    ({"WK_TOKENAUTHON": "true"}, {"WK_TOKENAUTHON": "false"}, "token_auth_on"),
    ({"WK_WHITELISTOFFOFPERSON": "false"}, {"WK_WHITELISTOFFOFPERSON": "true"}, "whitelist_off_of_person"),
    (WEBHOOK, {"WK_WEBHOOK_HTTPADDR": " "}, "webhook_on"),
    (WEBHOOK | {"WK_WEBHOOK_FOCUSEVENTS": "msg.change"}, {"WK_WEBHOOK_FOCUSEVENTS": "[]"}, "webhook_events"),
    ({"WK_WUKONG_APIVERSION": "3"}, {"WK_WUKONG_APIVERSION": "2"}, "api_version"),
    ({"WK_WUKONG_IDEMPOTENCYRETENTION": "30d"}, {"WK_WUKONG_IDEMPOTENCYRETENTION": "7d"}, "idempotency_retention_ms"),
]


def config_of(variables: dict[str, str]) -> Config:
    return load_config(None, variables, local_defaults=True, detect_ip=lambda: "127.0.0.1")[0]


def configured(variables: dict[str, str]) -> ConfiguredSettings:
    return ConfiguredSettings.of(config_of(variables), 1)


class Cluster(ReconcilerEnvironment):
    """Three nodes, of which node 1 leads. stored: the variables with which they have formed the cluster."""

    def __init__(self, stored: dict[str, str]) -> None:
        super().__init__(count=1, has_settings=False)
        self.adopt(configured(stored))

    def adopt(self, settings: ConfiguredSettings) -> None:
        self.replica.slots[0].do(PutSettings(encode(replace(settings.values, format=NEWEST_FORMAT))))
        self.replica.slots[0].deliver()

    def run(self, own: ConfiguredSettings, *others: ConfiguredSettings | None) -> Settings:
        for node, settings in enumerate(others, 2):
            self.link(node, settings=settings)
        self.pass_time(5)
        SettingsAdoption(self.context, own).step()
        self.replica.slots[0].deliver()
        return self.replica.states[0].settings


@pytest.mark.parametrize(("start", "end", "name"), PROTECTIONS)
def test_a_protection_starts_and_ends_only_when_all_nodes_state_that(
    start: dict[str, str], end: dict[str, str], name: str
) -> None:
    cluster, on, off, omitted = Cluster({}), configured(start), configured(end), configured({})
    steps = [
        ((on, on, omitted), off),
        ((on, on, on), on),
        ((omitted, omitted, omitted), on),
        ((off, off, omitted), on),
        ((omitted, off, off), on),
        ((off, off, off), off),
    ]
    for nodes, expected in steps:
        assert getattr(cluster.run(*nodes), name) == getattr(expected.values, name)


def test_nothing_changes_while_a_node_is_unreachable_or_runs_the_previous_release() -> None:
    cluster, new = Cluster({}), configured(WEBHOOK)
    assert not cluster.run(new, new, None).webhook_on
    cluster.link(3, settings=new)
    cluster.disconnect(3)
    assert not cluster.run(new, new).webhook_on
    assert cluster.run(new, new, new).webhook_on


def test_an_adoption_of_the_operator_stays_and_delays_no_other_setting() -> None:
    cluster = Cluster({})
    first, last = (configured(WEBHOOK | {"WK_MANAGERUID": uid}) for uid in ("first", "last"))
    assert cluster.run(first, first, last).webhook_on
    cluster.adopt(last)
    assert cluster.run(first, first, last).manager_uid == "last"
    assert len(cluster.replica.proposed) == 1


@pytest.mark.parametrize(
    ("stored", "variables", "changes"),
    [
        ({"WK_MANAGERUID": "boss"}, {}, ["manager_uid"]),
        (WEBHOOK | {"WK_WEBHOOK_FOCUSEVENTS": "msg.notify"}, WEBHOOK, ["webhook_events"]),
        (WEBHOOK, {"WK_WEBHOOK_HTTPADDR": ""}, []),
        ({}, {"DEFAULT_WK_TOKENAUTHON": "true"}, []),
        ({"WK_TOKENAUTHON": "true"}, {"WK_TOKENAUTHON": "yes"}, []),
        ({"WK_TOKENAUTHON": "true"}, {"WK_STRESS": "true"}, []),
    ],
)
def test_a_value_that_nobody_has_stated_applies_only_if_it_is_harmless(
    stored: dict[str, str], variables: dict[str, str], changes: list[str]
) -> None:
    assert list(configured(variables).changes(configured(stored).values)) == changes


@pytest.mark.parametrize(("start", "end", "name"), PROTECTIONS)
async def test_a_single_node_keeps_an_omitted_protection_and_says_so(
    caplog: pytest.LogCaptureFixture, start: dict[str, str], end: dict[str, str], name: str
) -> None:
    stack, groups = await Stack().start(replace(configured(start).values, format=NEWEST_FORMAT)), Any
    for variables, expected in (({}, start), (end, end)):
        settings = ClusterSettings(config_of(variables), stack.node, groups)
        await settings.publish_once(is_single_node=True)
        settings.log_differences()
        assert getattr(stack.node.states[-1].settings, name) == getattr(configured(expected).values, name)
        assert (name in settings.differences()) == (not variables)
    assert ": not specified, so " in caplog.text


@pytest.mark.parametrize(("start", "end", "name"), PROTECTIONS)
async def test_a_new_cluster_has_the_protections_that_its_first_node_omits(
    start: dict[str, str], end: dict[str, str], name: str
) -> None:
    stack, other, groups = Stack(), configured(start), Any
    await stack.node.go_live()
    await ClusterSettings(config_of({}), stack.node, groups).publish_once(others=[other], is_single_node=False)
    assert getattr(stack.node.states[0].settings, name) == getattr(other.values, name)


def test_a_node_names_its_protections_without_their_secrets() -> None:
    variables = {"WK_MANAGERTOKEN": "m" * 40, "WK_WUKONG_BEFORESEND": "http://127.0.0.1:1/?key=k"}
    variables |= {"WK_WUKONG_CLIENTCHANNELTYPES": "[]", "WK_WUKONG_RETENTIONMAXAGE": "30d"}
    assert node_protections(config_of({})) == ()
    assert set(node_protections(config_of(variables))) == {
        "managerToken",
        "wukong.beforeSend",
        "wukong.clientChannelTypes: []",
        "wukong.retentionMaxAge: 30d",
    }


@pytest.mark.cluster
async def test_a_webhook_that_all_nodes_get_receives_every_event_also_when_one_forgets_it(tmp_path: Path) -> None:
    settings, own = {"wukong": {"slotCount": 3, "searchOn": False}}, {2: {"wukong": {"workers": 1}}}
    with (
        webhook_receiver() as backend,
        running_cluster(tmp_path, 3, settings, own_settings=own, proxied=False) as cluster,
    ):
        last, without_webhook = cluster[3], cluster[3].settings

        async def send_and_receive(first: int) -> None:
            async with open_api(last.http_url) as api:
                for number in range(first, first + 12):
                    message = {"from_uid": "ann", "channel_id": f"user{number}", "channel_type": 1, "payload": "aGk="}
                    await api.post("/message/send", message)
            # Sooner than a node gives up its slots because it can't reach its webhook.
            assert await asyncio.to_thread(
                backend.wait, lambda: len(backend.first_items("msg.notify")) == first + 12, 24
            )

        for node in cluster:
            added = {"webhook": {"httpAddr": backend.address}, "wukong": {"webhookSecret": "the webhook's own secret"}}
            node.settings = merged(node.settings, added)
            await asyncio.to_thread(node.stop)
            await asyncio.to_thread(node.start)
        await send_and_receive(0)

        await asyncio.to_thread(last.stop)
        last.settings = without_webhook
        await asyncio.to_thread(last.start)
        await send_and_receive(12)
        assert cluster[1].ask("/cluster/status")["settings_differ"] == ["3:webhook_on"]
        problem = "node 3 lacks settings that other nodes have: wukong.webhookSecret"
        await until(lambda: any(problem in each["text"] for each in cluster[1].ask("/cluster/status")["troubles"]))
