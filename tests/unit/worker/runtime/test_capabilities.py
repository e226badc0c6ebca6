"""Tests that capabilities are resolved by Docker's rules."""

import pytest

from common.errors import InvalidArgument
from worker.runtime import capabilities
from worker.runtime.capabilities import DEFAULT_CAPABILITIES, resolve_capabilities

BOUNDING_SET = (*DEFAULT_CAPABILITIES, "CAP_NET_ADMIN", "CAP_SYS_ADMIN", "CAP_SYS_PTRACE")


@pytest.fixture(autouse=True)
def fixed_bounding_set(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the results the same in a container, which has fewer capabilities."""
    monkeypatch.setattr(capabilities, "available_capabilities", lambda: BOUNDING_SET)


def test_default_set_is_dockers_14_capabilities() -> None:
    assert resolve_capabilities(None, None, False) == sorted(DEFAULT_CAPABILITIES)
    assert len(DEFAULT_CAPABILITIES) == 14


def test_adding_and_dropping() -> None:
    assert "CAP_SYS_PTRACE" in resolve_capabilities(["sys_ptrace"], None, False)
    assert "CAP_CHOWN" not in resolve_capabilities(None, ["CAP_CHOWN"], False)
    assert resolve_capabilities(["NET_ADMIN"], ["ALL"], False) == ["CAP_NET_ADMIN"]
    assert resolve_capabilities(None, ["all"], False) == []


@pytest.mark.parametrize("name", ["CAP_CHOWN", "CAP_NET_ADMIN"])
def test_capability_in_both_lists_is_added(name: str) -> None:
    assert name in resolve_capabilities([name], [name], False)


def test_all_expands_to_every_capability_the_kernel_supports() -> None:
    assert resolve_capabilities(["ALL"], None, False) == sorted(BOUNDING_SET)
    assert resolve_capabilities(["ALL"], ["SYS_ADMIN"], False) == sorted(set(BOUNDING_SET) - {"CAP_SYS_ADMIN"})


def test_privileged_ignores_dropped_capabilities() -> None:
    assert resolve_capabilities(None, ["ALL"], True) == sorted(BOUNDING_SET)


def test_an_unknown_capability_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="invalid capability: 'FLY'"):
        resolve_capabilities(["FLY"], None, False)
