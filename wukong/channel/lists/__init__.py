"""Replacement of long lists in slices, and the index of members that it reads."""
