"""Checks that a stop changes nothing, and that a terminal that declines gets the same outcome as a script.

Commands take turns at running on a terminal and in a script. One that stops runs again the other way, before any time passes.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from common.auth.caller import Caller
from tests.simulation.sequences.daemon import SimulatedDaemon
from tests.simulation.sequences.desired_state import StateChange
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import CommandClock, VirtualCluster, virtual_cluster
from tests.simulation.sequences.world import World

_Outcome = tuple[Result, list[StateChange]]


class ConsentCheckingCluster(VirtualCluster):
    def __init__(self, world: World, daemon: SimulatedDaemon) -> None:
        super().__init__(world, daemon)
        self._turns = Random(0)

    def wait(self, seconds: float) -> None:
        with _declining_user(has_terminal=False):  # followed commits are deployed in this process
            super().wait(seconds)

    def _execute(self, directory: Path, arguments: Sequence[str], clock: CommandClock, caller: Caller) -> _Outcome:
        execute = super()._execute
        line = f"shoal {' '.join(arguments)}"

        def run(*, has_terminal: bool) -> tuple[bool, _Outcome]:
            with _declining_user(has_terminal=has_terminal) as questions:
                result, changes = execute(directory, arguments, clock, caller)
            has_stopped = bool(questions) if has_terminal else result.is_stop
            if has_stopped:
                require(result.code == 1 and len(questions) <= 1, "stop-fails-once", f"{line}: {result} {questions}")
                require(all(change.is_empty for change in changes), "stop-changes-nothing", f"{line}: {result.output}")
            return has_stopped, (result._replace(output="\n".join([*questions, result.output])), changes)

        if clock.disturbance:  # it happens only once
            return run(has_terminal=False)[1]

        starts_on_terminal = self._turns.random() < 0.5
        has_stopped, first = run(has_terminal=starts_on_terminal)
        if not has_stopped:
            return first

        has_stopped_again, second = run(has_terminal=not starts_on_terminal)
        terminal, script = (first, second) if starts_on_terminal else (second, first)
        detail = f"{line}\non a terminal: {terminal[0].output}\nin a script: {script[0].output}"
        require(has_stopped_again, "terminal-and-script-agree", detail)
        return script


@contextmanager
def _declining_user(*, has_terminal: bool) -> Iterator[list[str]]:
    """Yield the list of questions. Only prompts see the terminal, so that the progress keeps its plain format."""
    questions: list[str] = []
    stream = SimpleNamespace(isatty=lambda: has_terminal)

    def decline(question: str) -> str:
        questions.append(question)
        return "n"

    with patch("cli.show.prompt.sys", SimpleNamespace(stdin=stream, stdout=stream)), patch("builtins.input", decline):
        yield questions


def checking_cluster() -> AbstractContextManager[VirtualCluster]:
    return virtual_cluster(ConsentCheckingCluster)
