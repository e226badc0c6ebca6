"""Reads the ledgers of tests/databases/inside/bank.py and checks that no start lost data that it should have kept."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from tests.databases.inside.bank import CLIENTS, INITIAL_BALANCE


class LedgerEntry(msgspec.Struct, frozen=True):
    """Records the state at startup (`counts`), an acknowledged transfer (`count`), an error or a shutdown.

    `run` is the start time of the process, as text.
    """

    run: str
    at: float
    client: int = 0
    count: int = 0
    error: str = ""
    ended: bool = False
    intact: bool = False
    money: int = 0
    accounts: int = 0
    counts: Sequence[int] | None = None


class Promotion(NamedTuple):
    """Records that a replica was promoted at time `at`, with the data as of time `taken_at`."""

    at: float
    taken_at: float


def read_ledger(path: Path) -> list[LedgerEntry]:
    """Read all complete lines. The last line may still be being written."""
    decoder = msgspec.json.Decoder(LedgerEntry)
    lines = path.read_bytes().split(b"\n")[:-1] if path.exists() else []
    return [decoder.decode(line) for line in lines]


def read_last_entry(path: Path) -> list[LedgerEntry]:
    """Return the last complete line, if any. Only the tail is read, because callers poll and ledgers are long."""
    if not path.exists():
        return []
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - 4096))
        return [msgspec.json.decode(line, type=LedgerEntry) for line in file.read().split(b"\n")[-2:-1]]


def downtimes(lines: Iterable[LedgerEntry]) -> Iterator[float]:
    """Yield the seconds between each clean shutdown and the next start."""
    stopped_at = 0.0
    for line in lines:
        if line.ended:
            stopped_at = line.at
        elif line.counts is not None and stopped_at:
            yield float(line.run) - stopped_at
            stopped_at = 0.0


class LedgerChecker:
    """Checks a ledger, collecting wrong totals, missing transfers and concurrent writers in `violations`.

    `lossy_starts` counts the starts that lacked acknowledged transfers, which is allowed after a failover.
    """

    def __init__(self, lines: Iterable[LedgerEntry], takeovers: Sequence[Promotion] = ()) -> None:
        self.violations: list[str] = []
        self.lossy_starts = 0
        self._promotions = takeovers
        self._acknowledged: list[LedgerEntry] = []  # excludes transfers lost in a failover
        self._accounts = 0
        self._run, self._since, self._last = "", 0.0, 0.0
        for line in lines:
            self._check_entry(line)
            self._last = line.at

    def _check_entry(self, line: LedgerEntry) -> None:
        if line.counts is not None:
            if self._last > float(line.run):
                self.violations.append(
                    f"concurrent writers: a process started at {line.run}, but the one started at {self._run} wrote at {self._last:.3f}"
                )
            self._accounts = self._accounts or line.accounts
            replica_times = (record.taken_at for record in self._promotions if self._since < record.at <= line.at)
            self.violations += self.find_data_loss(line, min(replica_times, default=math.inf))
            self.lossy_starts += any(record.count > line.counts[record.client] for record in self._acknowledged)
            self._acknowledged = [record for record in self._acknowledged if record.count <= line.counts[record.client]]
            self._run, self._since = line.run, line.at
        elif line.run != self._run:
            self.violations.append(
                f"concurrent writers: the process started at {line.run} wrote at {line.at:.3f}, after another started at {self._run}"
            )
        elif line.count:
            self._acknowledged.append(line)

    def find_data_loss(self, state: LedgerEntry, limit: float) -> Iterator[str]:
        """Yield an error for wrong totals in `state`, and for missing transfers that were acknowledged by time `limit`."""
        assert state.counts is not None
        if not state.intact or (state.accounts, state.money) != (self._accounts, self._accounts * INITIAL_BALANCE):
            yield f"the start at {state.at:.3f} found a total of {state.money} in {state.accounts} accounts (intact: {state.intact})"
        needed = [0] * CLIENTS
        for line in self._acknowledged:
            if line.at <= limit:
                needed[line.client] = max(needed[line.client], line.count)
        for client, count in enumerate(needed):
            if state.counts[client] < count:
                yield f"the start at {state.at:.3f} found {state.counts[client]} transfers of client {client} instead of {count}"
