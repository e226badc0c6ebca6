"""Declares what a procedure is, and holds the table of all procedures."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.servers.aging.site import History, Site
from tests.servers.aging.visitor import Visitor

Follow = Callable[[Site, Visitor, int], None]  # the number selects among servers, where the guide leaves the choice


@dataclass(frozen=True)
class Procedure:
    follow: Follow
    after: tuple[str, ...]  # the procedures that must have run
    when: Callable[[History], bool]
    weight: int
    is_repeatable: bool
    deploys: bool  # whether it can create a revision of the gallery
    allows_uploads: bool  # false if it replaces the data, so that concurrent writes are lost by design

    @property
    def name(self) -> str:
        return self.follow.__name__

    def is_applicable(self, history: History) -> bool:
        if history.has_done(self.name) and not self.is_repeatable:
            return False
        return history.has_done(*self.after) and self.when(history)


PROCEDURES: dict[str, Procedure] = {}


def procedure(
    *after: str,
    when: Callable[[History], bool] = lambda _: True,
    weight: int = 2,
    once: bool = False,
    deploys: bool = False,
    uploads: bool = True,
) -> Callable[[Follow], Follow]:
    def register(follow: Follow) -> Follow:
        PROCEDURES[follow.__name__] = Procedure(follow, after, when, weight, not once, deploys, uploads)
        return follow

    return register
