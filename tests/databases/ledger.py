"""What the banks (inside/bank.py) wrote down: whether each start found all that it had to find. Pure, but for reading."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from tests.databases.inside.bank import CLIENTS, INITIAL_BALANCE


class LedgerEntry(msgspec.Struct, frozen=True):
    """What a start found (with `counts`), an acknowledged transfer (with `count`), why a run failed, or its end. `run`: when it began, as
    text."""

    run: str
    at: float
    client: int = 0
    count: int = 0
    error: str = ""
    ended: bool = False
    whole: bool = False
    money: int = 0
    accounts: int = 0
    counts: Sequence[int] | None = None


class Promotion(NamedTuple):
    """A copy became the volume `at` this time, with all that was there when it was `taken`."""

    at: float
    taken: float


def read_ledger(path: Path) -> list[LedgerEntry]:
    """The last line may still be on its way."""
    decoder = msgspec.json.Decoder(LedgerEntry)
    lines = path.read_bytes().split(b"\n")[:-1] if path.exists() else []
    return [decoder.decode(line) for line in lines]


def read_last_entry(path: Path) -> list[LedgerEntry]:
    """The last whole line, if any: those who wait look often, and ledgers are long."""
    if not path.exists():
        return []
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - 4096))
        return [msgspec.json.decode(line, type=LedgerEntry) for line in file.read().split(b"\n")[-2:-1]]


def downtimes(lines: Iterable[LedgerEntry]) -> Iterator[float]:
    """For how many seconds the program did not run, each time that it was ended and started again."""
    ended = 0.0
    for line in lines:
        if line.ended:
            ended = line.at
        elif line.counts is not None and ended:
            yield float(line.run) - ended
            ended = 0.0


class LedgerChecker:
    """`wrong`: what is not as it has to be: sums, transfers that are missing, and two that wrote at once.
    `setbacks`: how many starts lacked transfers, as they may after a loss."""

    def __init__(self, lines: Iterable[LedgerEntry], takeovers: Sequence[Promotion] = ()) -> None:
        self.wrong: list[str] = []
        self.setbacks = 0
        self._takeovers = takeovers
        self._acknowledged: list[LedgerEntry] = []  # without what was lost with a home
        self._accounts = 0
        self._run, self._since, self._last = "", 0.0, 0.0
        for line in lines:
            self._follow(line)
            self._last = line.at

    def _follow(self, line: LedgerEntry) -> None:
        if line.counts is not None:
            if self._last > float(line.run):
                self.wrong.append(f"a run began at {line.run}, and that since {self._run} wrote at {self._last:.3f}")
            self._accounts = self._accounts or line.accounts
            copies = (one.taken for one in self._takeovers if self._since < one.at <= line.at)
            self.wrong += self.missing(line, min(copies, default=math.inf))
            self.setbacks += any(one.count > line.counts[one.client] for one in self._acknowledged)
            self._acknowledged = [one for one in self._acknowledged if one.count <= line.counts[one.client]]
            self._run, self._since = line.run, line.at
        elif line.run != self._run:
            self.wrong.append(f"the run since {line.run} wrote at {line.at:.3f}, when that since {self._run} had begun")
        elif line.count:
            self._acknowledged.append(line)

    def missing(self, found: LedgerEntry, limit: float) -> Iterator[str]:
        """What a start did not find of all that was acknowledged up to this moment."""
        assert found.counts is not None
        if not found.whole or (found.accounts, found.money) != (self._accounts, self._accounts * INITIAL_BALANCE):
            yield f"the start at {found.at:.3f} found {found.money} on {found.accounts} accounts, whole: {found.whole}"
        needed = [0] * CLIENTS
        for line in self._acknowledged:
            if line.at <= limit:
                needed[line.client] = max(needed[line.client], line.count)
        for client, count in enumerate(needed):
            if found.counts[client] < count:
                yield f"the start at {found.at:.3f} found {found.counts[client]} transfers of client {client} instead of {count}"
