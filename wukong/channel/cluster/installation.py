"""The installation id: a random text in slot 0, by which clients notice that a server was installed anew.

Unlike the cluster id, it is a row, so a restore keeps it. `State.installation_id` has it in memory."""

from wukong.channel.commands import SetInstallationId
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.formats import INSTALLATION_FORMAT
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.state import State


def is_installation_id_due(state: State) -> bool:
    """Whether a node has to propose SetInstallationId, because slot 0 has no id and its format has the command."""
    return not state.installation_id and state.settings.format >= INSTALLATION_FORMAT


@rule(SetInstallationId, bound=bounds.only_own_rows, subjects=NoSubjects.NOT_FROM_REQUEST)
def set_installation_id(state: State, command: SetInstallationId) -> Reply:
    """Store the installation id, unless there is one. Several nodes may propose theirs at the same time."""
    if not state.installation_id:
        state.installation_id = command.installation_id
        state.put(row_keys.INSTALLATION_ID, command.installation_id.encode())
    return DONE
