"""Tests forwarding the caller's identity from a daemon to its manager."""

from contextvars import copy_context

from common.auth import caller
from common.auth.caller import CALLER_HEADER, DAEMON, Caller


def test_daemon_requests_have_no_caller_header():
    assert copy_context().run(caller.caller_headers) == {}
    assert caller.caller_from_headers({}) == DAEMON


def test_caller_with_unicode_and_control_characters_round_trips():
    original = Caller("Ünal\r\nX-Evil: 1", "deploy", ("shop", "blog"), "fe80::1")

    def caller_headers():
        caller.set_caller(original)
        return caller.caller_headers()

    headers = copy_context().run(caller_headers)
    assert headers[CALLER_HEADER].isascii()
    assert headers[CALLER_HEADER].isprintable()
    assert caller.caller_from_headers(headers) == original
