"""Tests the warnings about `x-` keys that are meant for Shoal but have no effect."""

from pathlib import Path

import pytest

from common.composefile.load import load_compose
from common.text.suggest import is_near_miss

PLACEMENT = "x-shoal belongs directly under services.NAME or volumes.NAME"


def load_warnings(directory: Path, service: str = "", rest: str = "") -> list[str]:
    path = directory / "compose.yaml"
    path.write_text(f"{rest}\nservices:\n  db:\n    image: busybox\n    {service}\n")
    return load_compose([str(path)], {}).warnings


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        ("volumes: [{type: volume, target: /d, x-shoal: {copies: 1}}]", f"volumes[0].x-shoal: {PLACEMENT}"),
        ("deploy: {x-shoal: {web: a.com}}", f"deploy.x-shoal: {PLACEMENT}"),
        ("deploy: {x-shaol: {web: a.com}}", f"deploy.x-shaol: {PLACEMENT}"),
        ("x-shaol: {web: a.com}", "x-shaol: did you mean 'x-shoal'?"),
        ("x-Shoal: {web: a.com}", "x-Shoal: did you mean 'x-shoal'?"),
        ("x-web: a.com", "x-web: use web under services.NAME.x-shoal"),
        ("x-shoal-backup: offsite", "x-shoal-backup: use backup under volumes.NAME.x-shoal"),
        ("x-autoscale: {max: 2}", "x-autoscale: x-autoscale belongs directly under services.NAME.deploy"),
        ("deploy: {update_config: {x-canari: 1}}", "deploy.update_config.x-canari: did you mean 'x-canary'?"),
        ("x-shoal: {web: {x-allow: []}}", "x-shoal.web.x-allow: keys under x-shoal have no x- prefix"),
    ],
)
def test_misplaced_or_misspelled_key_is_reported_with_its_line(tmp_path: Path, service: str, expected: str) -> None:
    [warning] = load_warnings(tmp_path, service)
    assert warning.endswith(f"5: ignoring services.db.{expected}")


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        ("x-shoal: {web: a.com}", f"x-shoal: {PLACEMENT}"),
        ("volumes: {data: , x-shoal: {copies: 1}}", f"volumes.x-shoal: {PLACEMENT}"),
        ("networks: {back: {x-shoal: {copies: 1}}}", f"networks.back.x-shoal: {PLACEMENT}"),
        ("volumes: {data: {x-shoal: {copies: 1}}}", "volumes.data.x-shoal: no service mounts this volume"),
    ],
)
def test_ignored_key_outside_services_is_reported(tmp_path: Path, rest: str, expected: str) -> None:
    [warning] = load_warnings(tmp_path, rest=rest)
    assert warning.endswith(f"ignoring {expected}")


@pytest.mark.parametrize(
    ("service", "rest"),
    [
        ("x-shoal: *defaults", "x-shoal: &defaults {on_change: HUP}"),
        ("x-ports: [80]", "x-web: {x-shoal: {web: a.com}}"),
        ("x-shoal: {web: {address: a.com, headers: {x-shoal: a}}}", ""),
        ("deploy: {x-autoscale: {max: 2}, update_config: {x-canary: 1, x-promote_after: 1m}}", ""),
        ("volumes: ['data:/data']", "volumes: {data: {x-shoal: {copies: 1}}}"),
    ],
)
def test_valid_keys_anchors_and_foreign_extensions_are_not_reported(tmp_path: Path, service: str, rest: str) -> None:
    assert load_warnings(tmp_path, service, rest) == []


def test_near_miss_allows_one_edit() -> None:
    assert all(is_near_miss(word, "shoal") for word in ("shoal", "shol", "shoa", "shoals", "sshoal", "shoel", "hsoal"))
    assert not any(is_near_miss(word, "shoal") for word in ("shell", "shop", "sho", "", "halos", "shovel"))
