"""Tests input limits and their error messages."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from common import limits
from common.api import input_limits
from common.api.parse import convert_json_object
from common.compose.names import STACK_LABEL
from common.errors import InvalidArgument
from common.limits import InputLimits
from common.model.compose_import import ComposeContainer
from common.model.container import ContainerConfig, HostConfig
from common.model.shared import Mount, VolumeOptions
from common.model.stack import Deployment, EnvFileTemplate
from common.protocol.project_files_api import CheckFilesRequest
from common.protocol.references import ReferenceQuery
from common.protocol.registry_api import PutManifest
from worker.engine.spec.merge import merge_image_config
from worker.engine.spec.validate import complete_container_config


@pytest.fixture(autouse=True)
def reset_limits() -> Iterator[None]:
    yield
    limits.configure_limits({})


def test_error_names_the_limit_and_its_setting() -> None:
    convert_json_object({"Env": ["A=b"] * 10_000}, ContainerConfig)
    with pytest.raises(InvalidArgument) as caught:
        convert_json_object({"Env": ["A=b"] * 10_001}, ContainerConfig)
    assert caught.value.message == (
        "Env has 10001 entries, but the limit is 10000: reduce it, or raise the limit with "
        "the daemon option --limits environment=NUMBER"
    )


def test_the_setting_changes_a_limit() -> None:
    limits.configure_limits({"labels": 10})
    limits.check_label_limits({"a": "b"})
    with pytest.raises(InvalidArgument, match="the labels total 11 characters, but the limit is 10"):
        limits.check_label_limits({"a": "0123456789"})


def test_values_added_by_shoal_or_the_image_do_not_count_toward_limits() -> None:
    limits.configure_limits({"labels": 3, "environment": 1})
    requested, image = (
        ContainerConfig(env=["A=b"], labels={"a": "bc"}, cmd=["x"]),
        ContainerConfig(env=["B=c"], labels={"b": "cd"}),
    )
    config = complete_container_config(merge_image_config(requested, image), HostConfig(), "0" * 64)
    assert (len(config.env), len(config.labels)) == (2, 2)
    input_limits.check_container_labels({**requested.labels, STACK_LABEL: "shop"}, [])


def test_label_limit_applies_to_volume_mounts() -> None:
    limits.configure_limits({"labels": 3})
    mount = Mount(type="volume", target="/data", volume_options=VolumeOptions(labels={"a": "bcd"}))
    with pytest.raises(InvalidArgument, match="the labels total 4 characters, but the limit is 3"):
        input_limits.check_container_labels({}, [mount])


@pytest.mark.parametrize(
    ("setting", "message"), [({"wishes": 3}, "unknown limit 'wishes'"), ({"labels": 0}, "labels=0")]
)
def test_invalid_limit_settings_are_rejected(setting: dict[str, int], message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        limits.parse_limits(setting)


def test_the_manual_has_every_limit_with_its_default() -> None:
    manual = (Path(__file__).parents[3] / "docs/reference/limits.md").read_text()
    documented = dict(re.findall(r"^\| `([a-z-]+)` \|.*\| ([0-9,]+) \|$", manual, re.MULTILINE))
    assert documented == {name.replace("_", "-"): f"{limit:,}" for name, limit in InputLimits()._asdict().items()}


def test_field_specific_limits_name_existing_fields() -> None:
    """The table spells class names as strings, so a rename would silently lower a limit."""
    fields = {
        f"{kind.__name__}.{field}"
        for kind in (CheckFilesRequest, ComposeContainer, Deployment, EnvFileTemplate, PutManifest, ReferenceQuery)
        for field in kind.__struct_fields__
    }
    assert {name for name in limits._LIMIT_BY_FIELD if "." in name} <= fields
