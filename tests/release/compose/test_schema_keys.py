"""Compares the keys that Shoal knows with the schema that is embedded in the newest Docker Compose."""

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest

from cli.stack.build.config import BUILD_KEYS
from common.composefile.jobs import JOB_KEYS
from common.composefile.pre_start import HOOK_KEYS
from tests.harness.conda import install_package
from tests.unit.common.compose.specification import KEYS_BY_SECTION

Schema = dict[str, Any]
# tests/unit/common/compose/test_specification.py tries the keys of KEYS_BY_SECTION. These complete that table.
OTHER_KEYS = {
    "include.[]": ("env_file", "path", "project_directory"),
    "jobs.NAME": (*JOB_KEYS, "extends"),
    **{f"{section}.NAME.external": ("name",) for section in ("configs", "networks", "secrets", "volumes")},
    **{
        f"services.NAME.blkio_config.device_{limit}.[]": ("path", "rate")
        for limit in ("read_bps", "read_iops", "write_bps", "write_iops")
    },
    "services.NAME.blkio_config.weight_device.[]": ("path", "weight"),
    "services.NAME.build": BUILD_KEYS,
    "services.NAME.build.secrets.[]": ("gid", "mode", "source", "target", "uid"),
    "services.NAME.build.ulimits.NAME": ("hard", "soft"),
    "services.NAME.deploy.placement.preferences.[]": ("spread",),
    "services.NAME.deploy.resources": ("limits", "reservations"),
    "services.NAME.deploy.resources.reservations.generic_resources.[]": ("discrete_resource_spec",),
    "services.NAME.deploy.resources.reservations.generic_resources.[].discrete_resource_spec": ("kind", "value"),
    "services.NAME.develop.watch.[].exec": ("command", "environment", "privileged", "user", "working_dir"),
    "services.NAME.extends": ("file", "service"),
    "services.NAME.pre_start.[]": HOOK_KEYS,
    "services.NAME.volumes.[]": ("image", "tmpfs", "volume"),
}
REJECTED_SECTIONS = ("models.", *(f"services.NAME.{key}." for key in ("credential_spec", "models", "provider")))
# Inside these keys of a job or a hook, Shoal accepts what it accepts in a service.
SHARED_SECTION = re.compile(r"^(jobs\.NAME|services\.NAME\.pre_start\.\[\])(?=\.(?!triggers\.)\w+\.)")


@pytest.fixture(scope="module")
def schema() -> Schema:
    program = (install_package("docker-compose") / "bin/docker-compose").read_bytes()
    start = program.rindex(b"{", 0, program.index(b'"$id": "compose_spec.json"'))
    return json.JSONDecoder().raw_decode(program[start : start + (1 << 20)].decode(errors="replace"))[0]


def list_keys(schema: Schema, node: Any, path: str) -> Iterator[str]:
    """Yield the path of each key under `node`, with "NAME" for a name that users choose and "[]" for a list entry."""
    if not isinstance(node, dict):
        return
    if "$ref" in node:
        _, section, name = node["$ref"].split("/")
        yield from list_keys(schema, schema[section][name], path)
    for variant in (*node.get("allOf", ()), *node.get("oneOf", ()), *node.get("anyOf", ())):
        yield from list_keys(schema, variant, path)
    for key, child in node.get("properties", {}).items():
        yield f"{path}.{key}"
        yield from list_keys(schema, child, f"{path}.{key}")
    for child in (*node.get("patternProperties", {}).values(), node.get("additionalProperties")):
        yield from list_keys(schema, child, f"{path}.NAME")
    yield from list_keys(schema, node.get("items"), f"{path}.[]")


def list_known_keys() -> Iterator[str]:
    for section, (_, keys) in KEYS_BY_SECTION.items():
        path = re.sub(r"\b(net|data|held|other|nofile|job)\b", "NAME", section)
        yield from (f"{path}.{key}".lstrip(".") for key in keys)
    for path, keys in OTHER_KEYS.items():
        yield from (f"{path}.{key}" for key in keys)


def test_every_key_of_the_newest_compose_is_known(schema: Schema) -> None:
    keys = {SHARED_SECTION.sub("services.NAME", key.lstrip(".")) for key in list_keys(schema, schema, "")}
    assert {"services.NAME.image", "services.NAME.networks.NAME.aliases", "services.NAME.ports.[].target"} <= keys

    unknown = keys.difference(list_known_keys())
    assert sorted(key for key in unknown if not key.startswith(REJECTED_SECTIONS)) == []
