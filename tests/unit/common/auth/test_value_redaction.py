"""Tests the masking of variables' values in the texts of a response."""

from copy import deepcopy
from typing import Any

import pytest

from common.auth.value_redaction import StackValues, find_failure_summaries, find_private_texts, mask_texts
from common.compose.names import STACK_LABEL

STORED = ["first line\nsecond line", "stored-value", "back\\slash", "two words", "postgres", "warning"]
VALUES = {"shop": StackValues(STORED, ["env-value"], ["shop_postgres"]), "blog": StackValues()}
SHOP = {"Labels": {STACK_LABEL: "shop"}}
BLOG = {"Labels": {STACK_LABEL: "blog"}}
EXITED = "task: non-zero exit (1): "


def mask(document: Any, find: Any = find_private_texts) -> Any:
    masked = deepcopy(document)
    mask_texts([*find(masked)], VALUES)
    return masked


@pytest.mark.parametrize(
    ("shown", "masked"),
    [
        ({"Args": ["--pass", "stored-value"]}, {"Args": ["***"]}),
        ({"Args": ["--pass", "two", "words"]}, {"Args": ["***"]}),
        ({"Args": ["--pass=env-value", "-v"]}, {"Args": ["--pass=***", "-v"]}),
        ({"Path": "stored-value", "Args": []}, {"Path": "***", "Args": []}),
        ({"test": ["CMD", "ping", "stored-value"]}, {"test": ["CMD", "***"]}),
        ({"Processes": [["1", "app env-value"]]}, {"Processes": [["1", "app ***"]]}),
        ({"Action": "exec_start: ping stored-value"}, {"Action": "exec_start: ***"}),
        ({"Err": "pre_stop command 'a stored-va…"}, {"Err": "pre_stop command '***"}),
        ({"Error": "pre_copy hook 'a stored-value' in web"}, {"Error": "pre_copy hook '***' in web"}),
        (
            {"Err": "pre_stop command 'a env-value' exited with status 1: env-value"},
            {"Err": "pre_stop command 'a ***' exited with status 1: ***"},
        ),
        ({"Output": "checking stored-value env-value"}, {"Output": "checking *** ***"}),
        ({"why": "unhealthy container: checking stored-value"}, {"why": "unhealthy container: checking ***"}),
        ({"Err": f"{EXITED}first line | second line"}, {"Err": f"{EXITED}*** | ***"}),
        ({"Err": f"{EXITED}…red-value was rejected"}, {"Err": f"{EXITED}…*** was rejected"}),
        ({"FieldOfNextRelease": ["a", {"b": "x stored-value"}]}, {"FieldOfNextRelease": ["a", {"b": "x ***"}]}),
        ({"Text": "no user 'back\\\\slash'"}, {"Text": "no user '***'"}),
        ({"Text": "shop_postgres cannot reach postgres"}, {"Text": "shop_postgres cannot reach ***"}),
        ({"Options": {"Labels": {"image": "postgres"}}}, {"Options": {"Labels": {"image": "***"}}}),
        ({"labels": {"name": "stored-value", "id": "two words"}}, {"labels": {"name": "***", "id": "***"}}),
        (
            {"Attributes": {"name": "postgres", "host": "postgres"}},
            {"Attributes": {"name": "postgres", "host": "***"}},
        ),
    ],
)
def test_values_are_masked_for_viewers(shown: dict[str, Any], masked: dict[str, Any]) -> None:
    assert mask([SHOP | deepcopy(shown), shown]) == [SHOP | masked, masked]


def test_names_images_states_and_other_stacks_stay_readable() -> None:
    public = {"Name": "postgres", "Image": "postgres:17", "Level": "warning", "Hostnames": ["postgres"]}
    objects = [SHOP | public, BLOG | {"Args": ["stored-value"], "Text": "stored-value"}]
    assert mask(objects) == objects


def test_ordinary_values_leave_what_clients_parse_intact() -> None:
    parsed = {
        "DefaultAddrPool": ["10.0.0.0/8"],
        "IPRange": "10.0.0.0/25",
        "SystemTime": "2026-01-12T09:14:07.211Z",
        "allowed": ["GET /shoal/v1/registry/usage"],
    }
    document = deepcopy(parsed) | {"Labels": {"host": "0.0.0.0"}}
    mask_texts([*find_private_texts(document)], {"shop": StackValues(["0.0.0.0", "2026-01-12", "registry"])})
    assert document == parsed | {"Labels": {"host": "***"}}


def test_empty_name_exempts_nothing() -> None:
    """An anonymous volume has an empty name, and so has the stack of a standalone service."""
    document = {"Text": "key stored-value"}
    mask_texts([*find_private_texts(document)], {"shop": StackValues(STORED, names=[""])})
    assert document == {"Text": "key ***"}


def test_part_of_a_value_is_not_recognized() -> None:
    """A viewer chooses some texts, such as the path of a request, and could extend a guess by one character at a time."""
    assert mask({"Path": "/stored-val…"}) == {"Path": "/stored-val…"}


def test_unfinished_quote_with_many_backslashes_is_masked() -> None:
    assert mask(["command '" + "\\" * 10_000]) == ["command '***"]


def test_failure_summaries_change_only_the_output_and_never_a_spec() -> None:
    error = f"postgres: {EXITED}stored-value env-value"
    task = {"Spec": SHOP | {"Args": [error]}, "Status": {"Err": error}}
    assert mask(task, find_failure_summaries) == task | {"Status": {"Err": f"postgres: {EXITED}*** env-value"}}
