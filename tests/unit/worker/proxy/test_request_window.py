"""Tests when a node suspects a route, in simulated time."""

from collections.abc import Sequence

import pytest

from worker.proxy.failures.window import MAX_WINDOW, RequestWindow

FRONT_PAGE = [("ann", "/")]
BROKEN_URL = [("bot", "/broken")]


class Route:
    def __init__(self) -> None:
        self.now = 0
        self.window = RequestWindow(self.now)

    def run(
        self, seconds: float, failures: Sequence[tuple[str, str]] = (), successes: int = 0, redirects: int = 0
    ) -> list[bool]:
        """Send these requests every second, and return whether the route was suspected after each."""
        states = []
        for _ in range(int(seconds)):
            self.now += 1
            for client, path in failures:
                self.window.add_failure(self.now, client, path, "", is_front_page=path == "/")
            self.window.advance(self.now, successes + redirects, redirects)
            states.append(self.window.failing_since is not None)
        return states


@pytest.mark.parametrize(
    ("failures", "successes", "is_suspected"),
    [
        (FRONT_PAGE * 5, 0, True),
        (FRONT_PAGE * 3, 2, True),
        ([("ann", "/cart"), ("ann", "/login")], 0, True),
        ([("ann", "/graphql"), ("bob", "/graphql")], 0, True),
        (FRONT_PAGE, 4, False),
        (BROKEN_URL * 50, 0, False),
        (BROKEN_URL * 50 + FRONT_PAGE, 4, False),
    ],
)
def test_only_widespread_failures_count(failures: list[tuple[str, str]], successes: int, is_suspected: bool) -> None:
    assert set(Route().run(60, failures, successes)[3:]) == {is_suspected}


def test_state_is_kept_between_the_thresholds() -> None:
    route = Route()
    assert not any(route.run(60, FRONT_PAGE * 2, 3))
    route.run(10, FRONT_PAGE * 5)
    assert all(route.run(60, FRONT_PAGE * 2, 3))
    assert route.window.failing_since == 60
    assert not route.run(10, FRONT_PAGE, 9)[-1]


def test_few_successes_end_a_long_failure() -> None:
    route = Route()
    route.run(60, FRONT_PAGE * 100)
    assert not route.run(5, successes=1)[-1]
    assert not any(route.run(1, FRONT_PAGE))


def test_rare_failures_accumulate_and_expire() -> None:
    route = Route()
    for _ in range(10):
        route.run(1, FRONT_PAGE)
        route.run(59)
    assert route.window.count(route.now).failed == 10
    assert all(route.run(MAX_WINDOW / 2))
    assert not route.run(MAX_WINDOW / 2)[-1]
    assert not route.window.has_failures


@pytest.mark.parametrize(("redirects", "is_suspected"), [(5, True), (10, True), (50, False)])
def test_redirects_are_successes_unless_failures_explain_them(redirects: int, is_suspected: bool) -> None:
    failures = [(f"visitor {number}", "/login") for number in range(5)]
    assert set(Route().run(60, failures, redirects=redirects)) == {is_suspected}
