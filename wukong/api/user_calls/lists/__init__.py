"""The calls about a user's list of chats."""
