"""Tests when a new cluster encrypts its overlay networks."""

from pathlib import Path

import pytest

from common.errors import Conflict
from common.settings import DaemonSettings
from worker.membership import encryption
from worker.membership.addresses import NodeAddresses
from worker.network.wireguard import device

PUBLIC = "93.184.216.34"


def decide(advertise: str, data_path: str = "", *, dev: bool = False, **options: object) -> bool:
    addrs = NodeAddresses("0.0.0.0:2377", f"{advertise}:2377", data_path)
    return encryption.should_turn_encryption_on(DaemonSettings(dev=dev), addrs, options)


def test_address_of_the_data_path_decides(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encryption, "find_encryption_error", lambda _: "")

    assert decide(PUBLIC)
    assert decide("[2a01:4f8::1]")
    assert decide("10.0.0.1", PUBLIC)
    assert not decide(PUBLIC, "10.0.0.1")
    assert not decide("100.64.0.1")


def test_node_that_cannot_encrypt_must_decline_or_be_private(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(device, "_IPV6_SYSCTLS", tmp_path / "missing")

    for options in ({}, {"DataPathEncryption": True}):
        with pytest.raises(Conflict, match=r"without ipv6\.disable=1.*--data-path-encryption=off"):
            decide(PUBLIC, **options)
    assert not decide(PUBLIC, DataPathEncryption=False)
    assert not decide(PUBLIC, dev=True)
    assert not decide("10.0.0.1")
