"""Provides one daemon per test module (`shoald`), with the busybox image loaded."""

from collections.abc import Iterator

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.services import Services
from tests.harness.wait import until


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as instance:
        instance.docker("load", "-i", str(busybox_archive()))
        yield instance


@pytest.fixture
def services(shoald: Daemon) -> Iterator[Services]:
    """Yield the daemon's services. On teardown, remove them all and check that nothing leaked."""
    client = Services(shoald)
    until(lambda: '"br-' in shoald.snapshot().nft, "the worker has its assignments, with the ingress network")
    before = shoald.snapshot()
    yield client
    client.remove_all()
    try:
        until(lambda: not client.leftovers(before), "the services' resources are removed")
    except AssertionError:
        assert client.leftovers(before) == []
    finally:
        client.close()


@pytest.fixture
def no_leftovers(shoald: Daemon) -> Iterator[None]:
    """Fail if the test leaves a container, volume, network, service, secret or config on the module's daemon."""
    predefined = {f"network {name}" for name in ("bridge", "host", "none", "ingress")}
    until(lambda: predefined <= _list_resources(shoald), "the predefined networks exist")
    before = _list_resources(shoald)
    yield
    until(
        lambda: _list_resources(shoald) == before, lambda: f"no resources are left: {_list_resources(shoald) ^ before}"
    )


def _list_resources(shoald: Daemon) -> set[str]:
    return {
        *(f"container {item['Names'][0]}" for item in shoald.call_api("/containers/json", all="1")),
        *(f"volume {item['Name']}" for item in shoald.call_api("/volumes")["Volumes"]),
        *(f"network {item['Name']}" for item in shoald.call_api("/networks")),
        *(
            f"{kind} {item['Spec']['Name']}"
            for kind in ("service", "secret", "config")
            for item in shoald.call_api(f"/{kind}s")
        ),
    }
