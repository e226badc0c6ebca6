"""Generates a sequence of events, and runs it in the lab."""

import random
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from examples.lab.host import Host
from tests.databases.life.client import RowClient
from tests.databases.life.events import EVENTS, ServerEvents
from tests.databases.life.invariants import Invariant, InvariantChecker
from tests.databases.life.site import Site, lab_site, log, retry
from tests.databases.row_cluster import keep_logs_on_failure

ROLE_WEIGHTS = {"primary": 2, "leader": 1, "replica": 1}
OUTAGE_SECONDS = 15, 120  # minimum and maximum


class Step(NamedTuple):
    """Names an event and its server. The server is named by its role, because placements differ between runs."""

    event: str
    role: str = "primary"
    seconds: int = 65  # of an outage

    def __str__(self) -> str:
        duration = f" {self.seconds}" if EVENTS[self.event].is_outage else ""
        return f"{self.event} {self.role}{duration}"


def generate_steps(seed: int, count: int) -> list[Step]:
    generator = random.Random(seed)
    events = [name for name, event in EVENTS.items() for _ in range(event.weight)]
    roles = [*Counter(ROLE_WEIGHTS).elements()]
    return [
        Step(generator.choice(events), generator.choice(roles), generator.randint(*OUTAGE_SECONDS))
        for _ in range(count)
    ]


def parse_steps(text: str) -> list[Step]:
    """Parse a sequence such as "deploy; reboot leader; partition primary 30". Raises ValueError."""
    steps = []
    for part in text.split(";"):
        words = part.split()
        step = Step(*words[:2], *map(int, words[2:]))
        if step.event not in EVENTS or step.role not in ROLE_WEIGHTS:
            raise ValueError(f"unknown step: {part}")
        steps.append(step)
    return steps


class LifeRunner:
    def __init__(self, site: Site) -> None:
        self.counts = Counter[str]()
        self._site = site
        self._client = RowClient(site)
        self._checker = InvariantChecker(site, self._client, self.counts)
        self._events = ServerEvents(site, self._checker)

    def run(self, steps: Sequence[Step]) -> None:
        self._site.create()
        retry(partial(self._client.query, "CREATE TABLE IF NOT EXISTS item (id int PRIMARY KEY)"))
        with self._client.writing():
            self._checker.check_recovery(is_planned=True, started_at=self._site.now())
            self._events.back_up(self._site.members[0])
            self._checker.check_memory_store("step0", must_survive=False)
            for number, step in enumerate(steps, 1):
                try:
                    self._run_step(number, step)
                except BaseException:
                    log(f"to repeat: --servers {self._site.size} --replay '{'; '.join(map(str, steps[:number]))}'")
                    raise
            self._checker.check_backup_restores(self._site.members[0])

    def _run_step(self, number: int, step: Step) -> None:
        started_at = self._site.now()
        if self._events.take_missing_snapshots():
            self._checker.check_recovery(is_planned=True, started_at=started_at)

        event = EVENTS[step.event]
        host = retry(partial(self._select_host, step))
        log(f"step {number}: {step} ({host.name})")
        primary = retry(self._site.primary)
        if event.is_outage:
            event.apply(self._events, host, step.seconds)
        else:
            event.apply(self._events, host)

        if lost := self._checker.check_recovery(is_planned=event.is_planned, started_at=started_at):
            log(f"  the loss of {lost} rows was reported")
        is_harmless_outage = event.is_outage and retry(self._site.primary) is primary
        self._checker.check_memory_store(f"step{number}", must_survive=event.is_planned or is_harmless_outage)
        if event.affects_backups:
            self._checker.check_backup_restores(host if host in self._site.members else self._site.members[-1])
        self.counts[step.event] += 1

    def _select_host(self, step: Step) -> Host:
        site = self._site
        if EVENTS[step.event].spares_sole_manager and len(site.managers) == 1:
            return next(host for host in site.members if host not in site.managers)
        primary = site.primary()
        leader = site.leader()
        replica = min(site.members, key=lambda host: (host is primary, host is leader))
        return {"primary": primary, "leader": leader, "replica": replica}[step.role]

    def summarize(self) -> str:
        passed = sum(self.counts[name] for name in EVENTS)
        heading = f"{passed} steps passed, with {len(self._client.acknowledged())} acknowledged rows"
        return "\n".join([heading, *(f"{self.counts[name]:6} {name}" for name in (*EVENTS, *Invariant))])


def run_life(servers: int, steps: Sequence[Step], disk: Path) -> None:
    """Run the steps, and print how often each event and invariant applied. Raises InvariantViolation or LabError."""
    with lab_site(servers, disk) as site, keep_logs_on_failure(site.lab):
        runner = LifeRunner(site)
        try:
            runner.run(steps)
        except BaseException:
            print(site.describe())
            raise
        finally:
            log(runner.summarize())
