"""The calls about other users: members, presence, blocks and moderation."""
