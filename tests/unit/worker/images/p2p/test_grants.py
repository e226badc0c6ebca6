"""Tests that a grant is valid for one requester, one blob and one holder, for a limited time."""

from common.auth import grants

KEY = grants.derive_grant_key(b"k" * 32, "holder")
BLOB, OTHER = b"a" * 32, b"b" * 32
NOW = 1_700_000_000.5


def test_grant_records_whether_private_content_is_authorized() -> None:
    for authorized in (True, False):
        grant = grants.issue_blob_grant(KEY, "requester", BLOB, allow_private=authorized, now=NOW)
        assert grants.verify_blob_grant(KEY, grant, "requester", BLOB, now=NOW) is authorized


def test_grant_is_invalid_for_another_requester_blob_or_holder() -> None:
    grant = grants.issue_blob_grant(KEY, "requester", BLOB, allow_private=True, now=NOW)
    assert grants.verify_blob_grant(KEY, grant, "another", BLOB, now=NOW) is None
    assert grants.verify_blob_grant(KEY, grant, "requester", OTHER, now=NOW) is None
    assert (
        grants.verify_blob_grant(grants.derive_grant_key(b"k" * 32, "another"), grant, "requester", BLOB, now=NOW)
        is None
    )
    assert grants.verify_blob_grant(b"", grant, "requester", BLOB, now=NOW) is None


def test_tampered_grant_is_invalid() -> None:
    grant = grants.issue_blob_grant(KEY, "requester", BLOB, allow_private=False, now=NOW)
    for tampered in (grant.replace(".0.", ".1."), "", "..", "x.1.y", grant[:-1], "é" + grant):
        assert grants.verify_blob_grant(KEY, tampered, "requester", BLOB, now=NOW) is None


def test_grant_expires() -> None:
    grant = grants.issue_blob_grant(KEY, "requester", BLOB, allow_private=True, now=NOW)
    assert grants.verify_blob_grant(KEY, grant, "requester", BLOB, now=NOW + grants.GRANT_LIFETIME - 1) is True
    assert grants.verify_blob_grant(KEY, grant, "requester", BLOB, now=NOW + grants.GRANT_LIFETIME + 2) is None
    assert grants.verify_blob_grant(KEY, grant, "requester", BLOB, now=NOW - grants.GRANT_LIFETIME - 2) is None
