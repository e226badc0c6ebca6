"""Tests the verdict on the responses of an update's old and new tasks."""

import pytest

from common.protocol.wire import ResponseCounts, ServiceResponses
from manager.controllers.requests.comparison import Suspicion, add_poll, judge_responses, start_counting


def parse(responses: str) -> ResponseCounts:
    return ResponseCounts(succeeded=responses.count("."), failed=responses.count("x"))


def judge(earlier: str, *polls: str, nodes: int = 1) -> Suspicion | None:
    """Each poll is `OLD` before the new task serves, and then `OLD|NEW`, with a dot for a success and an x for a failure."""
    counts = start_counting([ServiceResponses(earlier=parse(earlier))])
    for poll in polls:
        old, is_together, new = poll.partition("|")
        tasks = {"old": parse(old), "new": parse(new), "stopped": parse("x" * 50)}
        report = ServiceResponses(tasks=tasks, failed_routes={"shop.internal": poll.count("x")})
        counts = add_poll(counts, [report] * nodes, ["old"], ["new"] if is_together else [])
    return judge_responses(counts)


CONCLUSIVE = {
    "old task worked before the update": (".....", "|xxxxxxxxxx"),
    "old task worked while the new one started": ("", "..", "|xxxxx", "|xxxxx"),
    "old task has recovered": ("x" * 20, ".....", "|xxxxxxxxxx"),
    "both serve": ("", "....x.....|xxxxxx...."),
}
UNSUSPECTED = {
    "idle": (".....", "|"),
    "half fail": (".....", "|xxxxx....."),
    "old task never had a request": ("", "|xxxxxxxxxx"),
    "outage began before the update": ("x" * 20, "|xxxxxxxxxx"),
    "outage began while the new task started": (".....", "." * 500, "xxx", "xxx", "|xxxxxxxxxx"),
    "outage hits both": (".....", "xxxxxxxxxx|xxxxxxxxxx"),
    "partial outage hits both": (".....", "xxxx......|xxxxxx...."),
    "new task has warmed up": (".....", "|" + "x" * 100, "|....."),
}


@pytest.mark.parametrize("case", CONCLUSIVE)
def test_errors_of_only_the_new_version_are_conclusive(case: str) -> None:
    suspicion = judge(*CONCLUSIVE[case])
    assert suspicion is not None
    assert suspicion.is_conclusive


@pytest.mark.parametrize("case", UNSUSPECTED)
def test_new_version_is_not_suspected(case: str) -> None:
    assert judge(*UNSUSPECTED[case]) is None


def test_ten_requests_on_all_nodes_together_are_conclusive() -> None:
    text = "the new version answered {0} of {0} requests with 5xx (shop.internal), and the previous one 0 of 5"
    assert judge(".....", "|xxx", nodes=3) == Suspicion(False, text.format(9))
    assert judge(".....", "|xx", nodes=5) == Suspicion(True, text.format(10))
