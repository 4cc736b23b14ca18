"""Wukong: an instant messaging server that replicates members and messages with Raft."""

__version__ = "0.17.0.dev0"
