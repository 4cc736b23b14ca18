"""How the core passes its log on to workers, and takes their commands."""
