"""The stores that hold the bytes of files: a directory, or an S3-compatible bucket (docs/design/files.md)."""
