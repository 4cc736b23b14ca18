"""Files that belong to messages: their port, their routes, and the deletion of their bytes (docs/design/files.md)."""
