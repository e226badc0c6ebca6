"""Tests when a change of the host's DNS configuration is passed on to the containers."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from worker.network.doctor.host_dns import HostDnsFollower
from worker.network.names import files

HOME_NETWORK = "nameserver 192.168.1.1\n"


@pytest.mark.parametrize("is_polled_offline", [True, False])
async def test_containers_are_updated_when_the_host_returns_to_the_same_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_polled_offline: bool
) -> None:
    """A container that started in between has no DNS servers."""
    resolv_conf = tmp_path / "resolv.conf"
    monkeypatch.setattr(files, "HOST_RESOLV_CONF", str(resolv_conf))
    monkeypatch.setattr(files, "SYSTEMD_RESOLV_CONF", str(tmp_path / "missing"))
    sandboxes = Mock(all=lambda: [Mock(id="web")])
    follower = HostDnsFollower(sandboxes)

    resolv_conf.write_text(HOME_NETWORK)
    os.utime(resolv_conf, (0, 0))
    await follower.check()
    await follower.check()
    assert sandboxes.refresh_dns.call_count == 1

    resolv_conf.write_text("")
    if is_polled_offline:
        await follower.check()
    assert sandboxes.refresh_dns.call_count == 1

    resolv_conf.write_text(HOME_NETWORK)
    await follower.check()
    assert sandboxes.refresh_dns.call_count == 2
