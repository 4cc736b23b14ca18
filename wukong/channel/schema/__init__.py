"""The schema of stored rows and of the results of apply. The commands are in wukong/channel/commands.py."""
