"""Tests assigning tasks to HAProxy server slots, and the runtime commands that apply changes."""

from hypothesis import given
from hypothesis import strategies as st

from worker.proxy.sites import TaskWeights
from worker.proxy.slots import FREE_SLOT, MIN_SLOTS, HAProxyServerSlot, assign_server_slots, server_slot_update_commands

SITE = "shop.example.com"
WEIGHTED_ADDRESSES = st.dictionaries(
    st.sampled_from([f"10.0.0.{number}:80" for number in range(20)]), st.integers(1, 256)
)


def tasks(*targets: str) -> TaskWeights:
    return {(SITE, "s1"): dict.fromkeys(targets, 1)}


def test_tasks_keep_their_slots_and_new_ones_get_the_longest_free() -> None:
    first = assign_server_slots(tasks("a:1", "b:1"), {})
    assert {name: server.target for (_, name), server in first.items()} == {
        "s1.0": "a:1",
        "s1.1": "b:1",
        "s1.2": "",
        "s1.3": "",
    }
    second = assign_server_slots(tasks("b:1", "c:1"), first)
    assert (second[SITE, "s1.0"], second[SITE, "s1.1"], second[SITE, "s1.2"]) == (
        FREE_SLOT,
        HAProxyServerSlot("b:1"),
        HAProxyServerSlot("c:1"),
    )
    third = assign_server_slots(tasks("b:1", "c:1", "d:1"), second)
    assert third[SITE, "s1.3"] == HAProxyServerSlot("d:1")
    assert [*server_slot_update_commands(first, second)] == [
        f"set server {SITE}/s1.2 addr c port 1",
        f"set server {SITE}/s1.2 weight 1",
        f"set server {SITE}/s1.2 state ready",
        f"set server {SITE}/s1.0 state maint",
    ]


def test_removed_service_has_its_servers_put_in_maintenance() -> None:
    first = assign_server_slots(tasks("a:1"), {})
    assert [*server_slot_update_commands(first, assign_server_slots({}, first))] == [
        f"set server {SITE}/s1.0 state maint"
    ]


@given(st.lists(WEIGHTED_ADDRESSES, min_size=1, max_size=8))
def test_each_task_has_exactly_one_slot_after_any_changes(turns: list[dict[str, int]]) -> None:
    servers = {}
    for desired in turns:
        before, servers = servers, assign_server_slots({(SITE, "s1"): desired}, servers)
        assert {server.target: server.weight for server in servers.values() if server.target} == desired
        assert len(servers) >= max(MIN_SLOTS, len(desired))
        retained = {key for key, server in before.items() if server.target in desired and server.target}
        assert len(servers) < len(before) or all(servers[key].target == before[key].target for key in retained)
