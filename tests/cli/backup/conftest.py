from tests.cli.backup.file_site import file_site

__all__ = ["file_site"]
