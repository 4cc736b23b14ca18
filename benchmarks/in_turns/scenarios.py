"""Declares scenarios, which are the sources of rows, and selects among them."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from benchmarks.in_turns.measuring import Load, Result
from benchmarks.in_turns.site import Site
from benchmarks.in_turns.stages import SHARED, Stage
from benchmarks.servers import Server

# `users` is the last group of its stage, because a server may go on working for its largest group for a long time.
GROUPS = ("basics", "reads", "messages", "threads", "calls", "sdks", "users", "webhooks", "resources")
"""The modules in rows/, in the order in which they run."""

type Measurement = Load | Callable[[], Awaitable[Result]] | Result
"""The work of a row in each round. In an exclusive stage, which has one round, it can be the result itself."""
type Rows = AsyncGenerator[Measurement]


class Scenario(NamedTuple):
    """run: prepares users and data, and yields a measurement for each title. A row's check belongs to that."""

    titles: Sequence[str]
    run: Callable[[Site], Rows]
    group: str
    stage: Stage
    needs_wukong: bool

    def supports(self, server: Server) -> bool:
        return server.is_wukong or (not self.needs_wukong and self.stage.supports(server))

    def select(self, words: Iterable[str]) -> list[str]:
        """The titles that these words select. A word is the name of a group, or else a part of a title."""

        def matches(word: str, title: str) -> bool:
            return word == self.group if word in GROUPS else word in title

        return [title for title in self.titles if any(matches(word, title) for word in words)]


DECLARED: list[Scenario] = []


def scenario[F: Callable[..., Rows]](
    *titles: str, inputs: Iterable[Mapping[str, object]] = ({},), stage: Stage = SHARED, needs_wukong: bool = False
) -> Callable[[F], F]:
    """Declare a scenario for each input, which the function gets as arguments. The titles are formatted with it."""

    def declare(run: F) -> F:
        group = run.__module__.rpartition(".")[2]
        for arguments in inputs:
            formatted = [title.format(**arguments) for title in titles]
            DECLARED.append(Scenario(formatted, partial(run, **arguments), group, stage, needs_wukong))
        return run

    return declare
