"""The files that messages name (docs/design/files.md). deletion/files.py has the rules that end them. Format 12."""
