"""The random test of the JavaScript client in virtual time, so that a seed replays exactly: scripts/replay-js.

Importing this package replaces the clocks of the process, before the product's modules can bind them. So pytest only
runs it as a program.
"""

import time

from tests.simulation.loop import Scheduler

START_S = 1_800_000_000
scheduler = Scheduler()

time.monotonic = lambda: 100 + scheduler.now
# The server orders waiting calls by the CPU time of their users.
time.thread_time = lambda: 0.0
time.time = lambda: START_S + scheduler.now
time.time_ns = lambda: START_S * 10**9 + round(scheduler.now * 1e9)
