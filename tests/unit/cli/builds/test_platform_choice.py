"""Tests the rules that choose a build's platform, and the advice if the manager cannot build for it."""

import shlex
from types import SimpleNamespace
from typing import Any

import pytest

from cli.api.address import TlsConfig
from cli.endpoint import parse_daemon_address
from cli.stack.build import other_manager
from cli.stack.build.platform_choice import PlatformFacts, choose_platform
from common.text.platforms import normalize_platform

AMD = "linux/amd64"
ARM = "linux/arm64"
RISCV = "linux/riscv64"
MIXED = {AMD: 2, ARM: 1}


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (PlatformFacts(AMD, {AMD: 1}, listed=[ARM], declared=AMD), ARM),
        (PlatformFacts(AMD, MIXED, declared=ARM, deployed=AMD), ARM),
        (PlatformFacts(AMD, MIXED, declared=ARM, deployed=AMD, deployed_declaration=ARM), AMD),
        (PlatformFacts(ARM, {ARM: 1}, declared=AMD), ARM),
        (PlatformFacts(ARM, MIXED, deployed=AMD), AMD),
        (PlatformFacts(ARM, {ARM: 1}, deployed=AMD, holding=[AMD]), AMD),
        (PlatformFacts(ARM, {ARM: 1}, deployed=AMD), ARM),
        (PlatformFacts(ARM, {}, deployed=AMD), AMD),
        (PlatformFacts(ARM, {}), ARM),
        (PlatformFacts(ARM, MIXED), ARM),
        (PlatformFacts(RISCV, MIXED), AMD),
        (PlatformFacts(AMD, MIXED, listed=[RISCV, ARM]), ARM),
        (PlatformFacts(AMD, MIXED, declared=ARM, deployed=RISCV, deployed_declaration=ARM), ARM),
    ],
)
def test_first_matching_rule_chooses_the_platform(facts: PlatformFacts, expected: str) -> None:
    assert choose_platform(facts) == expected


@pytest.mark.parametrize(
    ("text", "expected"), [("linux/arm64/v8", ARM), ("Linux/x86_64", AMD), ("aarch64", ARM), ("linux", ""), ("", "")]
)
def test_platform_is_normalized(text: str, expected: str) -> None:
    assert normalize_platform(text) == expected


def test_command_for_another_manager_has_the_certificates_and_arguments(monkeypatch: pytest.MonkeyPatch) -> None:
    manager = {
        "ID": "m2",
        "Spec": {"Role": "manager"},
        "Status": {"State": "ready"},
        "ManagerStatus": {"Addr": "192.0.2.2:2377"},
        "Description": {"Hostname": "two", "Platform": {"OS": "linux", "Architecture": "aarch64"}},
    }
    endpoint = parse_daemon_address("tcp://192.0.2.1:2376", TlsConfig("/my ca", "/cert", "/key"))
    node: Any = SimpleNamespace(id="m1", client=SimpleNamespace(endpoint=endpoint, get=lambda _: [manager]))
    monkeypatch.setattr(other_manager, "list_command_arguments", lambda: ["up", "-f", "a b.yaml"])

    command = other_manager.suggest_other_manager(node, ARM).split("`")[1]

    assert shlex.split(command) == [
        *("shoal", "-H", "tcp://192.0.2.2:2376", "--tlsverify", "--tlscacert", "/my ca"),
        *("--tlscert", "/cert", "--tlskey", "/key", "up", "-f", "a b.yaml"),
    ]
