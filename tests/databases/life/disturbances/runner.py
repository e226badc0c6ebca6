"""Generates a sequence of disturbances, and runs it in the lab."""

import random
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from examples.lab.host import Host
from tests.databases.life.client import RowClient
from tests.databases.life.disturbances.faults import KINDS, Disturbances
from tests.databases.life.disturbances.oracle import Oracle
from tests.databases.life.disturbances.site import DisturbedSite, Topology, disturbed_site
from tests.databases.life.site import log, retry
from tests.databases.row_cluster import keep_logs_on_failure

ROLES = "primary", "replica", "leader"


class Step(NamedTuple):
    """Names a disturbance, and orders the servers by their roles. Servers with none of these roles come last."""

    kind: str
    seconds: int
    roles: tuple[str, ...]

    def __str__(self) -> str:
        return " ".join([self.kind, str(self.seconds), *self.roles])


def generate_steps(seed: int, count: int, servers: int) -> list[Step]:
    """Return shuffled rounds of at most 24 steps, each of which has every kind."""
    generator = random.Random(seed)
    names = [name for name, kind in KINDS.items() if servers >= kind.min_servers]
    steps: list[Step] = []
    while len(steps) < count:
        generator.shuffle(names)
        for name in names:
            roles = generator.sample(ROLES, len(ROLES))
            steps.append(Step(name, generator.choice(KINDS[name].seconds), tuple(roles)))
    return steps[:count]


def parse_steps(text: str) -> list[Step]:
    """Parse a sequence such as "disk_stall 12 primary; manager_outage 20 replica primary". Raises ValueError."""
    steps = []
    for part in text.split(";"):
        kind, seconds, *roles = part.split()
        if kind not in KINDS or not {*roles} <= {*ROLES}:
            raise ValueError(f"unknown step: {part}")
        steps.append(Step(kind, int(seconds), tuple(roles)))
    return steps


def _order_servers(site: DisturbedSite, roles: Sequence[str]) -> list[Host]:
    by_role = {"primary": site.primary(), "replica": site.replica(), "leader": site.leader()}
    named = [by_role[role] for role in roles]
    return [*dict.fromkeys(named + site.members)]


@contextmanager
def running_application(site: DisturbedSite, counts: Counter[str]) -> Iterator[Oracle]:
    """Create the site, and write to its database until the block ends."""
    site.create()
    client = RowClient(site)
    retry(partial(client.query, "CREATE TABLE IF NOT EXISTS item (id int PRIMARY KEY)"))
    with client.writing():
        yield Oracle(site, client, counts)
    counts["acknowledged rows"] = len(client.acknowledged())


def _run_steps(site: DisturbedSite, topology: Topology, steps: Sequence[Step], counts: Counter[str]) -> None:
    with running_application(site, counts) as oracle:
        disturbances = Disturbances(site, oracle)
        for number, step in enumerate(steps, 1):
            try:
                hosts = retry(partial(_order_servers, site, step.roles))
                log(f"step {number}: {step} ({', '.join(host.name for host in hosts)})")
                with oracle.checking_step():
                    KINDS[step.kind].apply(disturbances, step.seconds, hosts)
            except BaseException:
                log(f"to repeat: {topology} --replay '{'; '.join(map(str, steps[:number]))}'")
                raise
            counts[step.kind] += 1


def run_disturbances(topology: Topology, steps: Sequence[Step], disk: Path, release: str | None) -> None:
    """Run the steps, and print how often each kind, guarantee and exception applied. Raises InvariantViolation or LabError."""
    counts = Counter[str]()
    log(f"starting {topology.servers} servers with {release or 'the checkout'}")
    with disturbed_site(topology, disk, release=release, has_extras=True) as site, keep_logs_on_failure(site.lab):
        try:
            _run_steps(site, topology, steps, counts)
        except Exception:
            print(site.describe())
            raise
        finally:
            log(f"{sum(counts[name] for name in KINDS)} steps passed")
            for name, count in sorted(counts.items(), key=lambda item: (item[0] not in KINDS, item[0])):
                print(f"{count:6} {name}", flush=True)
