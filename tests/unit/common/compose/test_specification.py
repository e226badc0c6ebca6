"""Each key of the Compose specification is supported, ignored with a warning, or rejected with a reason, as the manual documents."""

import json
import re
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from common.compose.project import TranslatedProject, translate_project
from common.composefile.contents import read_secrets_and_configs
from common.composefile.load import load_compose
from common.composefile.normalize import apply_profiles, normalize_project
from common.errors import InvalidArgument
from tests.unit.common.compose.specification import KEYS_BY_SECTION

MANUAL = Path(__file__).parents[4] / "docs/reference/compose.md"
KEPT, NO_DIFFERENCE, LEFT_OUT, REFUSED = "Supported", "No effect", "Ignored", "Rejected"
CASES = [(place, key) for place, (_, keys) in KEYS_BY_SECTION.items() for key in keys]
# key → key it replaces
REPLACED_KEYS = {
    "device_ids": "count",
    "content": "file",
    "environment": "file",
    "external": "file",
}


def base_project() -> dict[str, Any]:
    files = {"held": {"file": "held"}, "spare": {"file": "spare"}}
    return {
        "services": {
            "a": {"image": "x"},
            "other": {"image": "x", "hostname": "other", "networks": ["net"], "volumes": ["data:/data"]},
        },
        "jobs": {"job": {"image": "x", "triggers": {"manual": True}}},
        "networks": {"net": {"ipam": {"config": [{"subnet": "10.99.0.0/24"}, {"subnet": "fd00:99::/64"}]}}},
        "volumes": {"data": {}},
        "secrets": dict(files),
        "configs": dict(files),
    }


def merge_at_path(found: dict[str, Any], place: str, entry: dict[str, Any]) -> None:
    """Merge `entry` into the project at the path `place`, creating parent sections as needed."""
    parts = place.replace("NAME", "a").split(".") if place else []
    target: Any = found
    for part, after in pairwise((*parts, "")):
        if part == "[]":
            target.append([] if after == "[]" else {})
            target = target[-1]
        else:
            target = target.setdefault(part, [] if after == "[]" else {})
    for key, value in entry.items():
        target[key] = target.get(key, {}) | value if isinstance(value, dict) else value


def sample_project(place: str, key: str = "") -> dict[str, Any]:
    """Return a project with the section's required keys, plus `key` if given."""
    beside, keys = KEYS_BY_SECTION[place]
    found = base_project()
    inner = place.startswith("services.NAME.volumes.[].")
    merge_at_path(
        found,
        place.rpartition(".")[0] if inner else place,
        {n: v for n, v in beside.items() if n != REPLACED_KEYS.get(key)},
    )
    if inner:
        found["services"]["a"]["volumes"][0][place.rpartition(".")[2]] = {key: keys[key]} if key else {}
    elif key:
        entry = found
        for part in place.replace("NAME", "a").split(".") if place else ():
            entry = entry[0 if part == "[]" else part]  # type: ignore[index]
        value = keys[key]
        entry[key] = entry[key] | value if isinstance(value, dict) and isinstance(entry.get(key), dict) else value
    return found


def outcome(folder: Path, given: dict[str, Any]) -> tuple[Any, TranslatedProject]:
    """Return (comparable specs and file contents, full translation). Raises the same errors as a deployment."""
    (folder / "compose.yaml").write_text(json.dumps(given))
    compose, _ = apply_profiles(load_compose([str(folder / "compose.yaml")], {"HELD": "x"}, compose_mode=True), "")
    found = translate_project("shop", normalize_project(compose))
    return (found.services, found.networks, found.secrets, found.configs, read_secrets_and_configs(compose)), found


def classify_key(folder: Path, place: str, key: str) -> tuple[str, str]:
    """Return how the key is handled, and the resulting warning or error message."""
    (folder / "held").write_text("A='1'\n")
    (folder / "spare").write_text("B=1\n")
    (folder / "more.yaml").write_text("services: {included: {image: x}}")
    try:
        made, found = outcome(folder, sample_project(place, key))
    except InvalidArgument as error:
        return REFUSED, error.message.partition(", line 1: ")[2]
    if found.errors:
        return REFUSED, found.errors[0].message
    if notes := [note for note in found.notes if f".{key}" in note]:
        return LEFT_OUT, notes[0]
    return NO_DIFFERENCE if made == outcome(folder, sample_project(place))[0] else KEPT, ""


def read_manual_table() -> dict[tuple[str, str], str]:
    """Return the manual's table as a mapping of (section, key) to the documented behavior."""
    table = MANUAL.read_text()
    rows = re.findall(r"^\| (.*?) \| (`.*?) \| (.*?) \|$", table, re.MULTILINE)
    return {
        (place, key): said
        for places, keys, said in rows
        for place in re.findall(r"`([^`]+)`", places) or [""]
        for key in re.findall(r"`([^`]+)`", keys)
    }


def section_as_documented(place: str) -> str:
    return re.sub(r"\b(net|data|held|other|nofile|job)\b", "NAME", place)


@pytest.mark.parametrize(("place", "key"), CASES)
def test_key_is_handled_as_documented(place: str, key: str, tmp_path: Path) -> None:
    found, said = classify_key(tmp_path, place, key)
    promised = read_manual_table()[section_as_documented(place), key]
    assert promised.startswith(found), said
    if said:
        assert said.partition(": ")[2].removeprefix("not supported: ") in promised


def test_manual_lists_exactly_the_known_keys() -> None:
    own = {("services.NAME.ports.[]", key) for key in ("health_port", "policy", "proxy_protocol")}
    own |= {("services.NAME.deploy.update_config", key) for key in ("canary", "promote_after")}
    own |= {("x-shoal", "paths")}
    own |= {
        ("services.NAME.x-shoal", key)
        for key in ("on_change", "on_unhealthy", "ordered_start", "ready_timeout", "schedule", "web")
    }
    own |= {("services.NAME.deploy", "autoscale")}
    own |= {
        ("volumes.NAME.x-shoal", key)
        for key in ("backup", "copies", "empty", "every", "failover_after", "pause", "post_copy", "pre_copy")
    }
    assert read_manual_table().keys() == {(section_as_documented(place), key) for place, key in CASES} | own
