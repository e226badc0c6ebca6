"""Runs sequences on shared networks, and injected bugs that their invariants must catch."""

import pytest

from common.model.service import PUBLISHED_SCOPE
from tests.simulation.sequences.generate_names import generate_name_steps
from tests.simulation.sequences.runner import run_steps
from tests.simulation.sequences.target import Violation

pytestmark = pytest.mark.long

RULE = "manager.state.services.network_names"
PUBLISHED = "name-edit infra alias postgres; name-deploy infra admin up"
HOSTNAME = "name-edit trial hostname postgres"
SEQUENCES = {
    "unchanged and changed deploys of a user": (
        f"{PUBLISHED}; name-redeploy infra admin user up; name-edit infra release 2; name-commit infra user; "
        "name-edit infra key store; name-deploy infra user up; name-break infra user; name-apply infra user"
    ),
    "private hostname until an admin deploys the files": (
        f"{HOSTNAME}; name-deploy trial user up; name-apply trial admin; name-rollback trial admin stack; "
        "name-update trial admin none; name-run trial user; name-redeploy trial user admin up"
    ),
    "renamed service with a hostname of an earlier release": (
        f"{HOSTNAME}; name-upgrade trial; name-edit trial key store; name-deploy trial user up"
    ),
    "rollback of a renamed service": (
        "name-edit infra alias postgres; name-deploy infra user up; name-edit infra key store; name-deploy infra user up; "
        "name-rollback infra admin stack"
    ),
    "private alias that equals a hostname of an earlier release": (
        f"{HOSTNAME}; name-upgrade trial; name-edit trial alias postgres; name-deploy trial user stack-deploy"
    ),
    "admin's rollback to removed names of a user": (
        f"{HOSTNAME}; name-edit trial alias queue; name-deploy trial user up; name-edit trial hostname none; "
        "name-edit trial alias none; name-deploy trial user up; name-rollback trial admin stack"
    ),
    "admin applies a variable with a user's hostname": "name-store trial postgres",
    "admin's commit after a hostname of an earlier release": (
        f"name-edit trial alias postgres; {HOSTNAME}; name-upgrade trial; name-edit trial hostname OWN_host; "
        "name-commit trial admin; name-deploy trial user up"
    ),
    "hostname of a task": f"{PUBLISHED}; {HOSTNAME}; name-redeploy trial user admin stack-deploy",
    "hostname of an earlier release": (
        f"{HOSTNAME}; name-upgrade trial; name-redeploy trial user user up; {PUBLISHED}; name-down infra admin; "
        "name-edit wiki hostname postgres; name-upgrade wiki"
    ),
}
BUGS = {
    "published-name-stays": (f"{PUBLISHED}; name-deploy infra user up", f"{RULE}._read_scopes", lambda *_: {}),
    "new-name-stays-in-its-stack": (
        f"{HOSTNAME}; name-deploy trial user stack-deploy",
        f"{RULE}._NameRule._record_hostname",
        lambda *_, **__: PUBLISHED_SCOPE,
    ),
    "other-stack-wins-over-old-hostname": (
        f"{PUBLISHED}; {HOSTNAME}; name-upgrade trial",
        f"{RULE}._is_taken",
        lambda *_: False,
    ),
    "stack-prefix-is-visible": (
        "name-edit trial hostname OWN_host; name-deploy trial user up",
        f"{RULE}._NameRule._is_own_name",
        lambda *_: False,
    ),
}


@pytest.mark.parametrize("name", SEQUENCES)
def test_sequence_violates_no_invariant(name: str) -> None:
    run_steps(SEQUENCES[name].split("; "))


def test_seeded_sequence_violates_no_invariant() -> None:
    run_steps(generate_name_steps(1, 25))


@pytest.mark.parametrize("invariant", BUGS)
def test_injected_bug_is_found(invariant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    steps, target, replacement = BUGS[invariant]
    monkeypatch.setattr(target, replacement)
    with pytest.raises(Violation, match=invariant):
        run_steps(steps.split("; "))


def test_restart_for_a_published_name_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.stacks.services.services._only_name_scopes_differ", lambda *_: False)
    monkeypatch.setattr("manager.state.tasks.specs.without_mutable_fields", lambda template: template)
    with pytest.raises(Violation, match="unchanged-deploy-keeps-tasks"):
        run_steps(["name-redeploy trial user admin up"])
