"""Breaks the reference cycles of handled exceptions."""


def drop_tracebacks(error: BaseException | None) -> None:
    """Remove the tracebacks of a handled error and its causes, so that the failed work's memory is freed at once.

    They refer to frames that hold the work's data, and often the error itself, in a variable, a future or a stream.
    Without this, such a cycle stays in memory until a garbage collection, which is rare.
    """
    while error is not None:
        error.__traceback__ = None
        error = error.__cause__ or error.__context__
