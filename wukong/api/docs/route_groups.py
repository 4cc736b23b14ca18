"""The groups of the API reference, by task and in the order in which it shows them.

A route belongs to the group with the longest prefix of its path, so a new route under a known prefix needs no entry.
Within a group, routes are in the order of their prefixes.
"""

from typing import Final, NamedTuple

from wukong.api.http.route import Operation


class RouteGroup(NamedTuple):
    """A section of the API reference, and a tag of the OpenAPI document."""

    name: str
    description: str
    prefixes: str = ""
    """Prefixes of paths, separated by blanks. One that ends in $ is a whole path."""


# No endpoint may be in this group: openapi-generator would overwrite its class with the class for these requests.
WEBHOOK_REQUESTS: Final = RouteGroup("Requests to your backend", "Webhook events, pre-send hooks and messages for bots")
OTHER: Final = RouteGroup("Other endpoints", "Endpoints that belong to none of the groups above", "/")
LEGACY: Final = RouteGroup("Legacy endpoints", "Kept for compatibility with WuKongIM. Don't use them in new programs")

ROUTE_GROUPS: Final = (
    RouteGroup(
        "Build a chat",
        "Give a user a token, create a group, send a message, and load conversations and history",
        "/user/token$ /channel$ /message/send$ /conversation/sync$ /channel/messagesync$",
    ),
    RouteGroup("Users and devices", "Connection addresses, online status, logouts and system accounts", "/route /user"),
    RouteGroup(
        "Groups and members",
        "Members, moderators, rules, data and flags of groups, live rooms and other channels",
        "/channel/subscriber /channel/moderator /channel/rules /channel/data /channel /tmpchannel",
    ),
    RouteGroup(
        "Send and stream",
        "Messages to many users, streamed messages, and command messages",
        "/message/send /message/event /message/sync /message/cmd",
    ),
    RouteGroup("Files", "Images and other attachments, and the file store", "/file/upload /file/download /file"),
    RouteGroup(
        "Conversations",
        "A user's chat list and unread counts",
        "/conversation",
    ),
    RouteGroup(
        "History and search",
        "Read and find stored messages",
        "/message /channel/message /channel/last_message /channel/max_message_seq /plugins/wk.plugin.search",
    ),
    RouteGroup(
        "Edit, react and pin",
        "Edits, recalls, reactions, pins and read receipts",
        "/message/update /message/revoke /channel/messageupdates /message/extra /message/react /reaction "
        "/message/pin /message/unpin /message/readers",
    ),
    RouteGroup(
        "Moderation",
        "Bans, mutes, reported messages, and who may send to a channel",
        "/user/ban /user/unban /user/mute /user/unmute /user/restricted /message/report /message/erase "
        "/channel/slow_mode /user/send_ban /channel/send_ban /channel/blacklist /channel/whitelist",
    ),
    WEBHOOK_REQUESTS,
    RouteGroup(
        "Webhooks",
        "Events that your backend rejected, and the backlogs of the webhook, bots and plugins",
        "/webhook /backlog",
    ),
    RouteGroup("Bots and plugins", "Programs that answer for users", "/bot /plugin /user/update_plugin_no"),
    RouteGroup(
        "Retention and erasure",
        "How long data is kept, and how to remove it",
        "/retention /erase /purge /user/erase /user/forget",
    ),
    RouteGroup(
        "Troubleshooting",
        "Find out why a message did not arrive, and inspect stored data",
        "/message/explain /user/logins /user/search /channel/search /conn /cluster/channels /cluster/messages "
        "/cluster/users /cluster/devices /cluster/conversations",
    ),
    RouteGroup("Monitoring", "Probes, metrics and statistics", "/health /readyz /metrics /varz /message/days"),
    RouteGroup("Administration", "Nodes of the cluster, configuration and operators", "/cluster /manager /docs"),
    RouteGroup(
        "Backup and import",
        "Used by `wukong backup`, `wukong restore` and `wukong import`",
        "/backup /restore /import",
    ),
    OTHER,
    LEGACY,
)
_PREFIXES: Final = [(prefix, group) for group in ROUTE_GROUPS for prefix in group.prefixes.split()]


def position_of(operation: Operation) -> int:
    """The sort key of a route in the API reference."""
    if operation.is_legacy:
        return len(_PREFIXES)
    matches = [at for at, (prefix, _) in enumerate(_PREFIXES) if f"{operation.path}$".startswith(prefix)]
    return max(matches, key=lambda at: len(_PREFIXES[at][0]))


def group_of(operation: Operation) -> RouteGroup:
    return LEGACY if operation.is_legacy else _PREFIXES[position_of(operation)][1]
