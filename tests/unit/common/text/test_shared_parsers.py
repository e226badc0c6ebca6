"""The parsers for booleans, sizes and addresses accept the spellings of all of their callers."""

import pytest

from common.errors import InvalidArgument
from common.model.container import LogConfig
from common.text.addresses import join_host_port, parse_unmapped_ip, split_address, split_optional_port
from common.text.booleans import parse_bool
from worker.engine.spec.log_config import log_rotation_limits


@pytest.mark.parametrize(("spellings", "expected"), [("1 t TRUE", True), ("0 F false", False), ("yes 2", None)])
def test_boolean_spellings(spellings: str, expected: bool | None) -> None:
    assert {parse_bool(text, empty=True) for text in spellings.split()} == {expected}


@pytest.mark.parametrize("host", ["node", "192.0.2.1", "::", "2001:db8::1"])
def test_address_survives_joining_and_splitting(host: str) -> None:
    address = join_host_port(host, 80)
    assert split_address(address) == split_optional_port(address) == (host, "80")
    assert split_address(f"{host}:80") == split_optional_port(host, "80") == (host, "80")


def test_ip_loses_its_ipv4_mapping_and_zone() -> None:
    assert str(parse_unmapped_ip("::ffff:192.0.2.1")) == "192.0.2.1"
    assert str(parse_unmapped_ip("fe80::1%eth0")) == "fe80::1"
    assert parse_unmapped_ip("node") is None


@pytest.mark.parametrize(("text", "size"), [("1.5m", 3 << 19), ("2KiB", 2048), ("10b", 10), ("-1", -1)])
def test_log_size_spellings(text: str, size: int) -> None:
    assert log_rotation_limits(LogConfig(type="json-file", config={"max-size": text})).size == size


@pytest.mark.parametrize("text", ["0", "0.1", "-2", "big"])
def test_log_size_must_be_positive(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid log size"):
        log_rotation_limits(LogConfig(type="json-file", config={"max-size": text}))
