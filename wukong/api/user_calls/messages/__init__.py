"""The calls that read or change the messages of a chat."""
