"""The components of the API that have several users: routes, console, plugins, the demo and periodic tasks."""

from collections.abc import Callable
from pathlib import Path

from wukong.api.admin.bots import Bots
from wukong.api.admin.connections import LocalConnections
from wukong.api.admin.erasing import Erasing
from wukong.api.admin.log_sizes import LogSizes
from wukong.api.admin.restoring import Restoring
from wukong.api.admin.retention import RetentionPolicies
from wukong.api.admin.retention_runs import RetentionRuns
from wukong.api.admin.webhooks import Webhooks
from wukong.api.channels.channels import Channels
from wukong.api.chats.command_pages import CommandPages
from wukong.api.chats.conversation_changes import ConversationChanges
from wukong.api.chats.message_changes import MessageChanges
from wukong.api.chats.operations import Chats
from wukong.api.data.app_commands import AppCommands
from wukong.api.data.full_scan import FullScan
from wukong.api.data.members import Members
from wukong.api.data.slots import DEFAULT_TIMEOUT_MS, Slots
from wukong.api.data.text_search import SearchIndex, TextSearch
from wukong.api.explain.delivery_facts import DeliveryFacts
from wukong.api.explain.explain import MessageExplainer
from wukong.api.files.files import Files
from wukong.api.files.routes import FileRoutes
from wukong.api.messages.messages import Messages
from wukong.api.messages.streams import Events
from wukong.api.user_calls.calls import UserCalls
from wukong.api.users.devices import UserDevices
from wukong.api.users.forgetting import LoginEraser
from wukong.api.users.moderation import Moderation
from wukong.api.users.report_lists import ReportLists
from wukong.api.users.reports import Reports
from wukong.api.users.revocations import Revocations
from wukong.api.users.users import Users
from wukong.config.keys import FilesConfig
from wukong.constants import SYSTEM_DEVICE_ID
from wukong.dispatch.latency_probes import LatencyProbes
from wukong.dispatch.login_history import LoginHistory
from wukong.files.store import FileStore
from wukong.limits import MAX_PAYLOAD_BYTES
from wukong.node.node import Node
from wukong.plugins.service import Plugins
from wukong.pre_send_hooks.pipeline import PreSendHooks


class UseCases:
    """Creates and holds the shared components for one node.

    timeout_ms: per command, see Slots. conversation_max_count: conversations in a response without pages.
    payload_limit_bytes: for messages sent over the API. Optional components are None if disabled.
    """

    def __init__(
        self,
        node: Node,
        local_connections: LocalConnections,
        *,
        timeout_ms: int = DEFAULT_TIMEOUT_MS,
        conversation_max_count: int = 1_000,
        payload_limit_bytes: int = MAX_PAYLOAD_BYTES,
        retention_max_age_ms: int = 0,
        system_device_id: str = SYSTEM_DEVICE_ID,
        sends_app_commands: bool = False,
        is_command_sync_on: bool = True,
        requires_tokens: bool = False,
        accepts_signed_tokens: Callable[[], bool] = lambda: False,
        pushes: DeliveryFacts | None = None,
        probes: LatencyProbes | None = None,
        indexer: SearchIndex | None = None,
        pre_send_hooks: PreSendHooks | None = None,
        plugins: Plugins | None = None,
        login_history: LoginHistory | None = None,
        files_config: FilesConfig | None = None,
        file_store: FileStore | None = None,
    ) -> None:
        self.requires_tokens = requires_tokens
        """This node's own tokenAuthOn, which applies even if the cluster's setting is off."""
        self.plugins = plugins or Plugins(node, Path("plugins"))
        self.slots = Slots(node, timeout_ms=timeout_ms)
        self.members = Members(self.slots)
        self.channels = Channels(self.slots)
        self.files = Files(self.slots, files_config, file_store)
        self.messages = Messages(
            self.slots,
            probes,
            files=self.files,
            payload_limit_bytes=payload_limit_bytes,
            pre_send_hooks=pre_send_hooks,
            system_device_id=system_device_id,
        )
        app_commands = AppCommands(self.slots, is_enabled=sends_app_commands)
        self.events = Events(self.slots)
        self.users = Users(self.slots, accepts_signed_tokens)
        self.devices = UserDevices(self.slots)
        self.revocations = Revocations(self.slots)
        self.reports = Reports(self.slots)
        self.report_lists = ReportLists(self.slots)
        self.moderation = Moderation(self.slots, app_commands, self.reports)
        self.bots = Bots(self.slots)
        self.webhooks = Webhooks(self.slots)
        self.restoring = Restoring(self.slots, app_commands, retention_max_age_ms)
        self.retention_policies = RetentionPolicies(self.slots, retention_max_age_ms)
        self.log_sizes = LogSizes()
        self.retention = RetentionRuns(self.slots, app_commands, self.log_sizes, retention_max_age_ms)
        self.erasing = Erasing(self.slots, app_commands, self.webhooks, self.bots)
        self.full_scan = FullScan(self.slots)
        self.text_search = TextSearch(self.slots, indexer)
        self.file_routes = FileRoutes(self.files)
        self.chats = Chats(
            self.slots,
            MessageChanges(self.slots, app_commands, pre_send_hooks, payload_limit_bytes),
            ConversationChanges(self.slots, app_commands),
            CommandPages(self.slots) if is_command_sync_on else None,
            self.text_search,
            conversation_max_count,
        )
        self.user_calls = UserCalls(self.chats, self.files)
        self.local_connections = local_connections
        self.login_history = login_history
        pushes = pushes or DeliveryFacts.disabled(local_connections.node_id)
        self.login_eraser = LoginEraser(
            self.slots, local_connections.node_id, login_history, pushes.deliveries, local_connections.rpc
        )
        self.explainer = MessageExplainer(self.slots, pushes)
