"""Compares servers on the operations that users call. `__main__.py` describes the method."""
