"""The copies of the users' files in backups: which are needed, how they are written, and how they return."""
