"""Runs sequences with all roles, and injected bugs that their invariants must catch."""

import pytest

from tests.simulation.sequences.generate_roles import generate_role_steps, keep_admins_route
from tests.simulation.sequences.invariants import APPLIED
from tests.simulation.sequences.role_steps import DENIED, READS
from tests.simulation.sequences.runner import run_steps
from tests.simulation.sequences.target import Violation

pytestmark = pytest.mark.long


async def respond_unmasked(request, handler, _):
    return await handler(request)


BUGS = {
    "manager.validation.hostname_claims._has_address": (
        lambda *_: True,
        "role-up user bank-path",
        "nobody-gets-more-than-granted",
    ),
    "manager.validation.admission.authorize_spec": (
        lambda *_, **__: None,
        "role-commit privileged",
        "nobody-gets-more-than-granted",
    ),
    "common.auth.route_policy.check_route_access": (
        lambda *_: None,
        "role-try view scale bank",
        "viewer-changes-nothing",
    ),
    "manager.api.server.mask_for_viewer": (
        respond_unmasked,
        "role-try view inspect bank",
        "viewer-sees-no-stored-value",
    ),
}


@pytest.mark.parametrize("seed", range(2))
def test_seeded_sequence_violates_no_invariant(seed: int) -> None:
    run_steps(generate_role_steps(seed, 25), log=print)


def test_every_command_of_the_read_only_roles_is_harmless() -> None:
    run_steps([f"role-try {role} {name} bank" for role in ("view", "metrics") for name in READS | DENIED], log=print)


@pytest.mark.parametrize("setting", ["bank-path", "bank-label"])
def test_confined_commit_keeps_a_route_that_an_admins_commit_added(setting: str) -> None:
    before = APPLIED["ungranted-commit-fails"]
    run_steps(keep_admins_route(setting), log=print)
    assert APPLIED["ungranted-commit-fails"] > before


def test_loss_of_the_last_admin_is_stopped_and_found(monkeypatch: pytest.MonkeyPatch) -> None:
    changes = ("add first no", "add second no", "demote first no", "remove second no", "remove second yes")
    steps = [f"role-admin {change}" for change in changes]
    run_steps(steps, log=print)

    monkeypatch.setattr("manager.state.access.last_admin._can_sign_in", lambda *_: False)
    with pytest.raises(Violation, match="only-the-last-admin-needs-consent"):
        run_steps(steps)


@pytest.mark.parametrize("function", BUGS)
def test_injected_bug_is_found(function: str, monkeypatch: pytest.MonkeyPatch) -> None:
    replacement, step, invariant = BUGS[function]
    monkeypatch.setattr(function, replacement)
    with pytest.raises(Violation, match=invariant):
        run_steps([step])
