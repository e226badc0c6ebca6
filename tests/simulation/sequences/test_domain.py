"""Runs sequences with the dashboard's domain, and injected bugs that their invariants must catch."""

import pytest

from tests.simulation.sequences.generate import generate_domain_steps
from tests.simulation.sequences.runner import run_steps
from tests.simulation.sequences.target import Violation

pytestmark = pytest.mark.long

ENABLE = "domain-enable shoal.example.com"
BUGS = {
    "manager.loops.listed_hostnames.describe_unavailable_hostname": (
        "listing-up on; listing-reply claimed; listing-reply blank; listing-up on; listing-leader; "
        f"domain-claim wildcard; domain-claim none; {ENABLE}; listing-up off; listing-rollback; "
        "listing-reply claimed; listing-down",
        "unclaimed-listed-names-are-served",
    ),
    "manager.validation.web.check_dashboard_hostname_unclaimed": (
        f"domain-claim redirect; domain-claim none; {ENABLE}; domain-rollback stack",
        "domain-is-exclusive",
    ),
    "manager.validation.admission.check_dashboard_ports_unclaimed": (
        f"{ENABLE}; domain-claim host",
        "domain-is-exclusive",
    ),
    "manager.api.web.dashboard_domain.check_domain_available": (
        f"domain-claim ingress; {ENABLE}",
        "only-free-domain-is-enabled",
    ),
}


@pytest.mark.parametrize("seed", range(2))
def test_seeded_sequence_violates_no_invariant(seed: int) -> None:
    run_steps(generate_domain_steps(seed, 25), log=print)


def test_route_of_another_stack_reserves_the_ports() -> None:
    run_steps(["listing-up on", "domain-claim ingress", "listing-down", "domain-claim ingress"], log=print)


def test_host_port_is_released_when_a_route_replaces_it() -> None:
    run_steps(["domain-claim host", "domain-claim wildcard", ENABLE], log=print)


@pytest.mark.parametrize("check", BUGS)
def test_missing_check_is_found(check: str, monkeypatch: pytest.MonkeyPatch) -> None:
    steps, invariant = BUGS[check]
    run_steps(steps.split("; "), log=print)
    monkeypatch.setattr(check, lambda *_: None)
    with pytest.raises(Violation, match=invariant):
        run_steps(steps.split("; "))
