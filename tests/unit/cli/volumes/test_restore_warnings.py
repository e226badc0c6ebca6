"""A restore that may not fit asks on a terminal, and never in a script."""

from typing import Any
from unittest.mock import Mock

import pytest

from cli.api.errors import ApiError, SilentExit
from cli.commands.volume import restore_warnings
from cli.commands.volume.restore_warnings import confirm_restore

REQUEST = {"Volume": "data"}


def answer_with(text: str, monkeypatch: pytest.MonkeyPatch) -> Mock:
    prompt = Mock(return_value=text)
    monkeypatch.setattr(restore_warnings, "is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", prompt)
    return prompt


def client_with_plan(plan: Any) -> Mock:
    return Mock(post=Mock(side_effect=[plan]))


def test_user_can_decline_or_accept_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = {"Warnings": ["the backup may not fit"]}
    prompt = answer_with("n", monkeypatch)
    with pytest.raises(SilentExit):
        confirm_restore(client_with_plan(plan), REQUEST)
    assert "the backup may not fit" in prompt.call_args.args[0]

    answer_with("y", monkeypatch)
    assert confirm_restore(client_with_plan(plan), REQUEST)


@pytest.mark.parametrize("plan", [{}, ApiError(404, "no such backup")], ids=["fits", "plan fails"])
def test_nothing_is_asked_without_a_warning(plan: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    prompt = answer_with("n", monkeypatch)
    assert not confirm_restore(client_with_plan(plan), REQUEST)
    assert not prompt.called


def test_script_sends_no_extra_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore_warnings, "is_interactive", lambda: False)
    client = Mock()
    assert not confirm_restore(client, REQUEST)
    assert not client.post.called
