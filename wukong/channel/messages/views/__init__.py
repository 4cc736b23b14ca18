"""What a user sees of a chat, and what they may do in it."""
