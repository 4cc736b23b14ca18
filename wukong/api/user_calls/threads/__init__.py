"""The calls about a chat's threads. Calls about messages reach a thread through `thread_root_message_id`."""
