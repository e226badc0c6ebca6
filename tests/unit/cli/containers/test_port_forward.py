"""Tests parsing the ports of `shoal port-forward`."""

import pytest

from cli.commands.port_forward import parse_port_mapping


@pytest.mark.parametrize(("text", "expected"), [("80", (80, 80)), ("8080:80", (8080, 80)), (":80", (0, 80))])
def test_local_port_defaults_to_the_remote_one(text: str, expected: tuple[int, int]) -> None:
    assert parse_port_mapping(text) == expected


@pytest.mark.parametrize("text", ["", "0", "80:", "65536", "65536:80", "53/udp", "1:2:3", "-1"])
def test_invalid_ports_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid port"):
        parse_port_mapping(text)
