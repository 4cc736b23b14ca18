"""Both sides of the transfer of a slot's rows to a node that lacks the log."""
