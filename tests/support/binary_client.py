"""The Python client with the binary protocol: one login, no calls, and messages from any server."""

from functools import partial

from wukong.client import Client

connect = partial(Client, calls=False)
