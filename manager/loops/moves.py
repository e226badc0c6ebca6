"""A volume's way to its next home, step by step: pure functions from a home to the next one.

A copy comes to the next home (`moving`); once it is there, no task uses the volume any more (`closed`); once the present home has handed
over the rest, the next one has its place. Each step is in the store, so a move goes on or back whatever is interrupted.

Volumes that tasks mount together are a party (manager/state/homes.py), whose members take each step in one commit. Where they are on
several nodes all the same, as after copies took their places, they come together again.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from common.model import Node, Service, Task, VolumeHome
from common.model.beyond import HOMES
from manager.scheduler.copies import fits, has_current, may_hold, next_home
from manager.state.homes import can_give, mounts, users
from manager.state.lookup import node_name
from manager.state.members import awaited
from manager.state.slots import live
from manager.store.base import View

FRESH = timedelta(minutes=3)  # a copy that is not older is soon brought up to date
WAIT = timedelta(minutes=10)  # until the volume is closed though its copy is older, or seems so by the nodes' clocks
CLOSED = timedelta(minutes=5)  # within which the rest has to arrive
OTHERS = timedelta(seconds=5)  # until it is looked again whether others of the service are up
AGAIN = timedelta(minutes=30)  # until a move that nobody asked for is tried again


def goal(view: View, party: Sequence[VolumeHome]) -> str:
    """The id of the node to which those of the party are to move that do not yet; "" where they stay."""
    if any(_rests(view, home) for home in party):
        return ""
    if to := next((home.moving for home in party if home.moving), ""):
        return to
    present = [home for home in party if _is_present(view, home)]
    is_apart = len({home.node_id for home in present if can_give(view, home)}) > 1
    return next_home(view, present) if is_apart or any(must_leave(view, home) for home in present) else ""


def find_blockers(view: View, party: Sequence[VolumeHome], target_id: str) -> list[VolumeHome]:
    """Return volumes that keep a move to this node from advancing, at most one for each reason.

    The result is the same for all colocated volumes, so `moved` does not have to scan the group for each of them.
    """
    along = [one for one in party if one.moving in ("", target_id) and one.node_id != target_id and can_give(view, one)]
    reasons = (
        (one for one in along if one.closed and not _is_handed_over(one)),
        (one for one in along if _rests(view, one)),
        (one for one in along if not _may_close(view, one)),
    )
    return [one for blocked in reasons for one in islice(blocked, 1)]


def moved(view: View, home: VolumeHome, blockers: Sequence[VolumeHome], to: str) -> VolumeHome:
    """Return the volume after the next step of its move, if one is due. `to` is the result of `goal`."""
    if not home.moving:
        goes = (
            to not in ("", home.node_id)
            and _is_present(view, home)
            and (can_give(view, home) or must_leave(view, home))
        )
        return replace(home, moving=to, since=view.now, note="") if goes else home
    along = [home, *blockers]
    target = view.get(Node, home.moving)
    if target is None or target.spec.availability != "active":
        return given_up(view, home, "the node takes no tasks any more")
    if home.closed and all(_is_handed_over(one) for one in along if one.closed):
        return succeeded(home, home.moving)
    if not may_hold(target):  # it may come back
        return replace(home, closed=False, since=view.now) if home.closed else home
    if home.closed and view.now >= home.since + CLOSED:
        return given_up(view, home, _trouble(home) or "the rest of the data did not arrive in time")
    if stays := next((one for one in along if _rests(view, one)), None):
        return given_up(view, home, f"volume {stays.spec.name}, which has to go along, stays")
    if not home.closed and all(_may_close(view, one) for one in along):
        return replace(home, closed=True, closing=home.closing + 1, since=view.now)
    return home


def asked(view: View, home: VolumeHome, node_id: str) -> VolumeHome:
    """A user wants the volume to be on the node: the way to another one ends, and so does that to this one where it is the home."""
    return replace(home, moving=node_id if node_id != home.node_id else "", closed=False, since=view.now, note="")


def succeeded(home: VolumeHome, node_id: str) -> VolumeHome:
    """The node is the home now."""
    copies = [id for id in home.copies if id != node_id]
    return replace(home, node_id=node_id, number=home.number + 1, copies=copies, moving="", closed=False, note="")


def given_up(view: View, home: VolumeHome, why: str) -> VolumeHome:
    node = view.get(Node, home.moving)
    note = f"the move to {f'node {node_name(node)}' if node else 'a node that was removed'} was given up: {why}"
    return replace(home, moving="", closed=False, since=view.now, note=note)


def due(view: View, home: VolumeHome) -> datetime | None:
    """When to look at the home again, whatever happens until then."""
    if home.moving and not home.closed and has_current(home, home.moving) and kept(view, home):
        return view.now + OTHERS
    if home.moving:
        return home.since + (CLOSED if home.closed else WAIT)
    return home.since + AGAIN if home.note else None


def must_leave(view: View, home: VolumeHome) -> bool:
    """Whether the services that use the volume cannot run where it is, and the node is there to give it away."""
    node = view.get(Node, home.node_id)
    if node is None or not _is_present(view, home) or next(users(view, home.spec.name), None) is None:
        return False
    is_idle = node.spec.availability == "pause" and not any(
        live(task) and mounts(view, task, home.spec.name) for task in view.find(Task, "node", node.id)
    )
    return is_idle or node.spec.availability == "drain" or not fits(view, home, node)


def _is_present(view: View, home: VolumeHome) -> bool:
    """Whether its node is there, and knows how to give volumes away."""
    node = view.get(Node, home.node_id)
    return node is not None and node.status.state == "ready" and HOMES in node.description.task_fields


def _rests(view: View, home: VolumeHome) -> bool:
    """Whether a move of it was given up lately."""
    return bool(home.note) and not home.moving and view.now < home.since + AGAIN


def _may_close(view: View, home: VolumeHome) -> bool:
    return home.closed or (has_current(home, home.moving) and _is_time(view, home) and not kept(view, home))


def _is_handed_over(home: VolumeHome) -> bool:
    state = home.states.get(home.node_id)
    return state is not None and state.handed == home.closing and has_current(home, home.moving)


def kept(view: View, home: VolumeHome) -> bool:
    """Whether tasks with the volume must not end now, because others of their service are not up."""
    tasks = [
        task for task in view.find(Task, "node", home.node_id) if live(task) and mounts(view, task, home.spec.name)
    ]
    services = ((view.get(Service, task.service_id), task.slot) for task in tasks)
    return any(service is not None and awaited(view, service, slot) is not None for service, slot in services)


def _is_time(view: View, home: VolumeHome) -> bool:
    return abs(view.now - home.states[home.moving].taken) < FRESH or view.now >= home.since + WAIT


def _trouble(home: VolumeHome) -> str:
    states = (home.states.get(id) for id in (home.moving, home.node_id))
    return next((state.trouble for state in states if state and state.trouble), "")
