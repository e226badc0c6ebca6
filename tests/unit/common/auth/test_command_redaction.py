"""Tests the masking of variables' values in the commands that the view role sees."""

from typing import Any

import msgspec
import pytest

from common.auth.command_redaction import CommandRedactor, StackValues, may_show_command
from common.compose.names import STACK_LABEL

VALUES = {"shop": StackValues(["two words", "stored-value"], ["env-value"]), "blog": StackValues()}
SHOP = {"Labels": {STACK_LABEL: "shop"}}
BLOG = {"Labels": {STACK_LABEL: "blog"}}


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
        ({"Err": "pre_stop command 'a env-value' failed: env-value"}, {"Err": "pre_stop command 'a ***' failed: ***"}),
        ({"Err": "pre_stop command 'a stored-va…"}, {"Err": "pre_stop command '***"}),
        ({"Error": "pre_copy hook 'a stored-value' in web"}, {"Error": "pre_copy hook '***' in web"}),
    ],
)
def test_values_are_masked_in_commands(shown: dict[str, Any], masked: dict[str, Any]) -> None:
    assert may_show_command(msgspec.json.encode(shown))
    assert CommandRedactor(VALUES).redact([SHOP | shown, shown]) == [SHOP | masked, masked]


def test_names_images_and_other_stacks_stay_readable() -> None:
    objects = [SHOP | {"Name": "stored-value", "Image": "stored-value"}, BLOG | {"Args": ["stored-value"]}]
    assert CommandRedactor(VALUES).redact(objects) == objects


def test_unfinished_quote_with_many_backslashes_is_masked() -> None:
    assert CommandRedactor(VALUES).redact("command '" + "\\" * 10_000) == "command '***"
