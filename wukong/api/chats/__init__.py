"""The operations on a user's chats that routes, calls and the console share. Each takes a channel and an actor."""
