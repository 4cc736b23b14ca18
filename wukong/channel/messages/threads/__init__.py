"""Threads: channels in the slot of their parent, whose members and rules they share (docs/design/threads.md)."""
