"""Tests that a node replaces a certificate that was issued while the manager's clock was ahead."""

import time
from datetime import timedelta

import pytest

from common.identity.certificate import Certificate
from manager.auth.ca import certificates
from tests.harness.manager import manager
from worker.membership.certificates import renew_identity


async def test_certificate_that_is_not_valid_yet_is_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    async with manager() as server:
        with monkeypatch.context() as patch:
            patch.setattr(certificates, "BACKDATE", timedelta(days=-60))
            identity = await server.join("worker")
        assert identity.is_renewal_due(time.time())

        renewed = await renew_identity(identity, [server.address])
        assert Certificate.from_pem(renewed.certificate).is_valid_at(time.time())
        assert not renewed.is_renewal_due(time.time())
