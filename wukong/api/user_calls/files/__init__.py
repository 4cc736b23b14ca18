"""The calls that upload and open files."""
