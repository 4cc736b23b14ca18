"""Which changed keys a running server applies on a configuration reload."""

from tests.config.loading import without_file
from wukong.config.reload import apply_reload

OLD, NEW = "the-old-secret-of-all", "the-new-secret-of-all"


def test_tokens_and_secrets_are_applied_without_a_restart() -> None:
    running = without_file(WK_MANAGERTOKEN=OLD, WK_CLUSTER_SECRET=OLD, WK_HTTPADDR="127.0.0.1:1")
    read = without_file(
        WK_MANAGERTOKEN=NEW,
        WK_OLDMANAGERTOKEN=OLD,
        WK_CLUSTER_SECRET=NEW,
        WK_CLUSTER_OLDSECRET=OLD,
        WK_HTTPADDR="127.0.0.1:2",
    )
    config, lines = apply_reload(running, read)
    assert config.manager_tokens == config.cluster.secrets == (NEW, OLD)
    assert config.http_addr == running.http_addr
    assert lines == [
        "httpAddr: new value takes effect after a restart",
        "managerToken: new value applied",
        "oldManagerToken: new value applied",
        "cluster.secret: new value applied",
        "cluster.oldSecret: new value applied",
    ]
    # The next reload reports keys that need a restart again, but not the applied ones.
    assert apply_reload(config, read) == (config, lines[:1])


def test_setting_or_removing_the_cluster_secret_needs_a_restart() -> None:
    config, lines = apply_reload(without_file(), without_file(WK_CLUSTER_SECRET=NEW))
    assert config.cluster.secret == ""
    assert "cluster.secret: new value takes effect after a restart" in lines
