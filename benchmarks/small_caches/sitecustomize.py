"""Gives a node's processes the smallest caches and buffers, as on a small machine. Most have no setting."""

from wukong.util import process

process.cache_share = lambda _: process._MIN_CACHE_SHARE
