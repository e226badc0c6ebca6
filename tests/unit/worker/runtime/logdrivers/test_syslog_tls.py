"""Tests the syslog driver's `syslog-tls-skip-verify` option."""

import ssl

import pytest

from worker.runtime.logdrivers.syslog import _tls_context


@pytest.mark.parametrize("value", ["false", "False", "0", ""])
def test_certificate_is_verified_if_skip_verify_is_false(value: str) -> None:
    context = _tls_context({"syslog-tls-skip-verify": value})
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)


@pytest.mark.parametrize("value", ["true", "1", "yes"])
def test_certificate_is_not_verified_if_skip_verify_is_true(value: str) -> None:
    context = _tls_context({"syslog-tls-skip-verify": value})
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_NONE, False)
