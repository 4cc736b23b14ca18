"""How a client finds and fetches the messages and changes that it has missed. Internal."""
