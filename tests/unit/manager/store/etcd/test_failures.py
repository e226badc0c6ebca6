"""Tests the classification of error responses from different etcd versions."""

import pytest

from common.errors import NoSpace
from manager.store.etcd.client import RevisionCompacted, _parse_error


@pytest.mark.parametrize("name", ["error", "message"])
def test_errors_are_classified_from_either_json_field(name: str) -> None:
    compacted = b'{"code":11,"%s":"etcdserver: mvcc: required revision has been compacted"}' % name.encode()
    assert isinstance(_parse_error(compacted), RevisionCompacted)
    full = b'{"code":8,"%s":"etcdserver: mvcc: database space exceeded","details":[]}' % name.encode()
    assert isinstance(_parse_error(full), NoSpace)
