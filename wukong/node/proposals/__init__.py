"""The way of a command into the log: its queue, its limits and its guard."""
