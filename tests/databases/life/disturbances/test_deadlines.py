"""Tests that the checks of an outage's deadlines can fail, without a lab."""

from types import SimpleNamespace
from typing import cast

import pytest

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import Process
from tests.databases.life.disturbances.deadlines import Outage, require_timely_recovery, require_truthful_status
from tests.databases.life.disturbances.recording import Instance, Sample, StatusReport


class NamedHost(SimpleNamespace):
    __hash__ = object.__hash__


SURVIVOR = cast(Host, NamedHost(name="survivor"))
SILENT = cast(Host, NamedHost(name="silent"))
OUTAGE = Outage(started_at=100, ended_at=130, reachable=[SURVIVOR], has_quorum=True)


def sample_with_task(at: float, host: Host) -> Sample:
    return Sample(at, frozenset([Instance("web", host, Process(1, 1))]), is_frozen=False)


def working_report(at: float) -> StatusReport:
    return StatusReport(at, at + 1, working=frozenset(["web"]), is_stack_working=False)


def test_recovery_may_take_the_deadline_plus_the_start_time() -> None:
    require_timely_recovery(OUTAGE, {("web", SURVIVOR): [122]}, start_time=2)


@pytest.mark.parametrize("successes", [[], [123], [101], [131]], ids=["never", "late", "relapse", "after-the-outage"])
def test_longer_gap_between_responses_is_reported(successes: list[float]) -> None:
    with pytest.raises(LabError, match="web did not respond through survivor"):
        require_timely_recovery(OUTAGE, {("web", SURVIVOR): successes}, start_time=2)


def test_status_may_say_working_before_the_deadline_or_with_a_reachable_task() -> None:
    samples = [sample_with_task(118, SILENT), sample_with_task(121, SILENT), sample_with_task(124, SURVIVOR)]
    require_truthful_status(OUTAGE, [working_report(119), working_report(125)], samples, ["web"])


def test_working_service_with_only_an_unreachable_task_is_reported() -> None:
    samples = [sample_with_task(119, SILENT), sample_with_task(122, SILENT), sample_with_task(124, SURVIVOR)]
    with pytest.raises(LabError, match="the service is working"):
        require_truthful_status(OUTAGE, [working_report(120)], samples, ["web"])


def test_outdated_report_is_accepted_only_without_a_quorum_and_if_it_says_so() -> None:
    samples = [sample_with_task(119, SILENT)]
    without_quorum = OUTAGE._replace(has_quorum=False)
    unmarked = working_report(120)
    marked = unmarked._replace(is_last_known=True)

    require_truthful_status(without_quorum, [marked], samples, ["web"])
    for outage, report in ((OUTAGE, marked), (without_quorum, unmarked)):
        with pytest.raises(LabError, match="the service is working"):
            require_truthful_status(outage, [report], samples, ["web"])
