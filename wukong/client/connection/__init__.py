"""One connection to the server: its transports, both protocols, and what waits for an answer. Internal."""
