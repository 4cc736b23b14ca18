"""Shows what only the garbage collector would free. A server collects rarely, so large buffers must not wait for it."""

import contextlib
import gc
from collections.abc import AsyncIterator, Iterator
from types import FrameType

from tests.support.waiting import until


@contextlib.contextmanager
def without_garbage_collection() -> Iterator[None]:
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@contextlib.asynccontextmanager
async def freeing_frames(*modules: str) -> AsyncIterator[None]:
    """After the block, wait until no exception keeps the variables of a call that it made in these modules."""

    def kept() -> list[FrameType]:
        # The collector tracks a frame once its call has ended, and only the block's objects are still young.
        frames = (each for each in gc.get_objects(0) if type(each) is FrameType)
        return [frame for frame in frames if frame.f_globals.get("__name__", "").startswith(modules)]

    with without_garbage_collection():
        gc.collect(0)
        yield
        await until(lambda: not kept())
