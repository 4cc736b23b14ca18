"""A user's view of a chat: their visible messages and their permissions."""
