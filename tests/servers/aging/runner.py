"""Chooses procedures whose prerequisites hold, follows them, and checks the cluster after each."""

import random
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from playwright.sync_api import Browser

from tests.databases.life.site import log, retry
from tests.servers.aging import procedures, server_procedures  # noqa: F401 (they fill PROCEDURES)
from tests.servers.aging.commands import check_read_only_commands
from tests.servers.aging.dashboard import check_dashboard, lab_browser
from tests.servers.aging.procedure import PROCEDURES, Procedure
from tests.servers.aging.site import MAX_SERVERS, CheckFailed, History, Site, lab_site
from tests.servers.aging.visitor import Visitor

_TRACEBACK = re.compile(r"Traceback \(most recent call last\)")
_EXCERPT_LENGTH = 4000  # characters
_CLUSTER_SIZES = (1, 2, 3, 3, 2)  # servers in each phase; the phases repeat
_PHASE_LENGTH = 6  # steps
_FIRST_RUN_FACTOR = 5  # multiplies the weight of a procedure that has not run yet


class Step(NamedTuple):
    procedure: str
    choice: int = 0  # selects a server by its role, because placements differ between runs

    def __str__(self) -> str:
        return f"{self.procedure} {self.choice}" if self.choice else self.procedure


def generate_steps(seed: int, count: int, history: History) -> Iterator[Step]:
    """Choose each step once the previous one has updated `history`."""
    generator = random.Random(seed)
    for index in range(count):
        size = _CLUSTER_SIZES[index // _PHASE_LENGTH % len(_CLUSTER_SIZES)]
        if history.server_count < size:
            name = "add_server"
        elif history.server_count > size:
            name = "remove_server"
        else:
            name = _choose_procedure(generator, history).name
        yield Step(name, generator.randrange(MAX_SERVERS))


def _choose_procedure(generator: random.Random, history: History) -> Procedure:
    applicable = [procedure for procedure in PROCEDURES.values() if procedure.is_applicable(history)]
    weights = [each.weight * (1 if history.has_done(each.name) else _FIRST_RUN_FACTOR) for each in applicable]
    return generator.choices(applicable, weights)[0]


def parse_steps(text: str) -> list[Step]:
    """Parse a sequence such as "add_server; reboot 1". Raises ValueError."""
    steps = []
    for part in text.split(";"):
        name, _, choice = part.strip().partition(" ")
        if name not in PROCEDURES:
            raise ValueError(f"unknown procedure {name!r}: choose from {', '.join(PROCEDURES)}")
        steps.append(Step(name, int(choice or 0)))
    return steps


class AgingRunner:
    def __init__(self, site: Site, browser: Browser) -> None:
        self.site = site
        self.visitor = Visitor(site)
        self.browser = browser
        self._steps: list[Step] = []
        self._checked = Counter[str]()

    def run(self, steps: Iterable[Step]) -> None:
        for step in steps:
            self._steps.append(step)
            log(f"step {len(self._steps)}: {step}, on {len(self.site.members)} servers")
            self.follow(step)
            self.check()
            self._checked["procedures"] += 1

    def follow(self, step: Step) -> None:
        history = self.site.history
        procedure = PROCEDURES[step.procedure]
        if not procedure.is_applicable(history):
            raise ValueError(f"the prerequisites of {step.procedure} do not hold")

        with self.visitor.uploading() if procedure.allows_uploads else nullcontext():
            procedure.follow(self.site, self.visitor, step.choice)
        history.counts[procedure.name] += 1
        if procedure.deploys:
            history.last_deploy = procedure.name

    def check(self) -> None:
        """Raises AssertionError. Successive checks use different managers and objects."""
        self.visitor.check_site_serves()
        self.visitor.check_no_row_is_lost()

        turn = len(self._steps)
        managers = retry(self.site.managers)
        manager = managers[turn % len(managers)]
        with ThreadPoolExecutor() as executor:
            commands = executor.submit(check_read_only_commands, self.site, manager, turn)
            self._checked["dashboard pages"] += check_dashboard(self.site, self.browser, manager, turn)
            self._checked["commands"] += commands.result()
        self.check_daemon_logs()

    def check_daemon_logs(self) -> None:
        for host in self.site.servers.hosts:
            text = self.site.daemon_log(host)
            if match := _TRACEBACK.search(text):
                start = text.rfind("\n", 0, match.start() - 1) + 1
                raise CheckFailed(f"{host.name} logged an internal error:\n{text[start : start + _EXCERPT_LENGTH]}")

    def report_failure(self) -> None:
        directory = Path(mkdtemp(prefix="shoal-aging-"))
        for host in self.site.servers.hosts:
            (directory / f"{host.name}.log").write_text(self.site.daemon_log(host))
        log(f"logs: {directory}")
        log(f"to repeat: --replay '{'; '.join(map(str, self._steps))}'")

    def summarize(self) -> str:
        totals = [f"{count} {name}" for name, count in self._checked.items()]
        heading = f"passed: {', '.join([*totals, f'{self.visitor.upload_count} uploads'])}"
        return "\n".join([heading, *(f"{self.site.history.counts[name]:6} {name}" for name in PROCEDURES)])


@contextmanager
def aging_runner() -> Iterator[AgingRunner]:
    """Yield a runner whose gallery is deployed on one server."""
    with lab_site() as site, lab_browser(site) as browser:
        runner = AgingRunner(site, browser)
        try:
            procedures.deploy_gallery(site)
            runner.visitor.check_site_serves()
            yield runner
        except BaseException:
            runner.report_failure()
            raise
        finally:
            log(runner.summarize())
