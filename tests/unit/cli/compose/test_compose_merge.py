"""Tests merging multiple compose files."""

from typing import Any

import pytest

from common.composefile.document import parse_yaml_documents
from common.composefile.merge import merge_compose_maps

PORT_80_TO_81 = {"target": 81, "published": 80}


def merge_service(*files: str) -> Any:
    """Merge files that each define the given keys for one service, and return that service."""
    result: dict[str, Any] = {}
    for lines in files:
        (document,) = parse_yaml_documents(f"services: {{web: {{{lines}}}}}", "compose.yml")
        result = merge_compose_maps(result, document.content)
    return result["services"]["web"]


@pytest.mark.parametrize(
    ("base", "override", "expected"),
    [
        ("image: a", "image: b", {"image": "b"}),
        ("image: a", "image: ", {"image": "a"}),
        ("command: [a, b]", "command: c", {"command": "c"}),
        ("healthcheck: {test: a, retries: 1}", "healthcheck: {test: [CMD, b]}", {"healthcheck": {"test": ["CMD", "b"], "retries": 1}}),
        ("environment: [A=1, B=2, C=3]", "environment: {A: 3, C: }", {"environment": {"A": 3, "B": "2", "C": None}}),
        ("deploy: {labels: [a=1, b=2]}", "deploy: {labels: {a: 9}}", {"deploy": {"labels": {"a": 9, "b": "2"}}}),
        ("networks: [front]", "networks: {back: {aliases: [x]}}", {"networks": {"front": None, "back": {"aliases": ["x"]}}}),
        ("dns: 1.1.1.1", "dns: [8.8.8.8, 1.1.1.1]", {"dns": ["1.1.1.1", "8.8.8.8"]}),
        ("env_file: a", "env_file: [a, {path: b, required: false}]", {"env_file": ["a", {"path": "b", "required": False}]}),
        ("extra_hosts: ['a:1.1.1.1', 'b:2.2.2.2']", "extra_hosts: {a: 3.3.3.3}", {"extra_hosts": ["b:2.2.2.2", "a:3.3.3.3"]}),
        ("volumes: ['/dev:/data/']", "volumes: [{type: volume, target: /data}]", {"volumes": [{"type": "volume", "target": "/data"}]}),
        ("secrets: [s, t]", "secrets: [{source: s, target: u}]", {"secrets": ["s", "t", {"source": "s", "target": "u"}]}),
        ("configs: [{source: s, target: /t}]", "configs: [t]", {"configs": ["t"]}),
        ("ports: ['80:80', 90, '53:53/udp']", "ports: [{target: 81, published: 80}, 90]", {"ports": ["53:53/udp", PORT_80_TO_81, 90]}),
        ("ulimits: {a: 1, b: 2}", "ulimits: {a: {soft: 1, hard: 2}}", {"ulimits": {"a": {"soft": 1, "hard": 2}, "b": 2}}),
        ("logging: {driver: a, options: {x: 1}}", "logging: {options: {y: 2}}", {"logging": {"driver": "a", "options": {"x": 1, "y": 2}}}),
        ("logging: {driver: a, options: {x: 1}}", "logging: {driver: b}", {"logging": {"driver": "b"}}),
        ("build: a", "build: {args: [X=1], ssh: [default]}", {"build": {"context": "a", "args": ["X=1"], "ssh": ["default"]}}),
        ("build: {args: {X: 1, Y: 1}}", "build: {args: [X=2]}", {"build": {"args": {"X": "2", "Y": 1}}}),
        ("ports: [80]", "ports: !reset []", {}),
        ("ports: [80]", "ports: !override [81]", {"ports": [81]}),
        ("environment: {A: 1, B: 2}", "environment: {A: !reset }", {"environment": {"B": 2}}),
    ],
)  # fmt: skip
def test_later_file_takes_precedence(base: str, override: str, expected: Any) -> None:
    assert merge_service(base, override) == expected


def test_override_and_reset_tags_work_in_a_single_file() -> None:
    assert merge_service("ports: !override [80], init: !reset true") == {"ports": [80]}
