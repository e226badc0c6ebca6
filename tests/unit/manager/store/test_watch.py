"""Tests store watchers: backlog limits, garbage collection, and the event for a restored snapshot."""

import gc
from datetime import UTC, datetime

import pytest

from common.errors import Unavailable
from common.model import Config, ConfigSpec, Secret, SecretSpec
from manager.store.base import CommitEvent, DeleteObject, ObjectChange, PutObject
from manager.store.codec import encode_transaction
from manager.store.store import StoreStateMachine
from manager.store.unknown_fields import PreservedUnknownFields
from manager.store.watch import StoreWatch, StoreWatchers

NOW = datetime(2024, 5, 1, tzinfo=UTC)


def secret(id: str, version: int = 0) -> Secret:
    unversioned = Secret(id=id, spec=SecretSpec(name=id))
    return (
        unversioned
        if not version
        else type(unversioned)(id=id, spec=unversioned.spec, version=type(unversioned.version)(index=version))
    )


async def test_a_watcher_that_falls_behind_is_cut_off() -> None:
    watch = StoreWatch(backlog=3)
    for revision in range(5):
        watch.push(CommitEvent(revision, ()))
    with pytest.raises(Unavailable, match="fell more than 3 changes behind"):
        await anext(watch)


async def test_watcher_of_some_kinds_skips_commits_without_them() -> None:
    watchers = StoreWatchers()
    watch = watchers.watch([Config])
    new_secret = ObjectChange(None, secret("key"))
    new_config = ObjectChange(None, Config(id="file", spec=ConfigSpec(name="file")))

    watchers.publish(CommitEvent(1, (new_secret,)))
    watchers.publish(CommitEvent(2, (new_secret, new_config)))

    assert await anext(watch) == CommitEvent(2, (new_secret, new_config))


async def test_unreferenced_watcher_is_garbage_collected() -> None:
    watchers = StoreWatchers()
    held, dropped = watchers.watch(), watchers.watch()
    del dropped
    gc.collect()
    watchers.publish(CommitEvent(1, ()))
    assert len(watchers._watches) == 1
    assert (await anext(held)).revision == 1


async def test_a_restored_snapshot_is_one_event_with_the_difference() -> None:
    ahead, behind = StoreStateMachine(), StoreStateMachine()
    entries = [
        encode_transaction(
            [PutObject(secret("stays")), PutObject(secret("goes")), PutObject(secret("changes"))],
            NOW,
            PreservedUnknownFields(),
        ),
        encode_transaction(
            [PutObject(secret("changes", 1)), PutObject(secret("comes")), DeleteObject(secret("goes", 1))],
            NOW,
            PreservedUnknownFields(),
        ),
    ]
    for index, entry in enumerate(entries, 1):
        assert ahead.apply(index, entry) is None
    behind.apply(1, entries[0])
    watch = behind.watchers.watch()
    behind.restore(2, ahead.snapshot()())
    event = await anext(watch)
    parts = {c.object.id: (c.before is not None, c.after is not None) for c in event.changes}
    assert (event.revision, parts) == (2, {"goes": (True, False), "changes": (True, True), "comes": (False, True)})
    assert sorted(map(str, behind.tables.objects())) == sorted(map(str, ahead.tables.objects()))
    assert [s.id for s in behind.tables[Secret].find("name", "comes")] == ["comes"]
