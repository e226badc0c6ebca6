"""Shows that the invariants of previews hold, and that each can fail."""

from datetime import timedelta

import pytest

from common.model import Preview, StackVariables
from manager.stacks.variables.variables import _read_own_set, read_inherited_variables
from manager.state.stack_policy import (
    PRODUCTION_POLICY,
)
from manager.store.base import DeleteObject
from tests.simulation.sequences.preview_project import CONFLICTS
from tests.simulation.sequences.preview_steps import UPDATES
from tests.simulation.sequences.runner import run_steps
from tests.simulation.sequences.target import Violation

pytestmark = pytest.mark.long

SMALL = "edit worker none; edit migrate none"
UP = "preview-up 1 admin plain"
LOOP = "manager.loops.previews"
POLICY = "manager.validation.preview_policy.PreviewPolicy"
SEQUENCES = {
    "conflicts": "up; " + "; ".join(f"preview-up 1 admin {conflict}" for conflict in CONFLICTS),
    "one listed network": "preview-up 1 token listable; preview-up 11 admin listable",
    "direct updates": f"up; preview-group avoids node1; {UP}; "
    + "; ".join(f"preview-update 1 admin {change}" for change in UPDATES),
    "production's tags and volume": "edit build yes; up; down; preview-up 1 admin tag; preview-down 1 admin volume; up",
    "expiry during production's deploy": f"up; preview-group expire 60; {UP}; wait 30; recreate; recreate",
    "commands at the task limit": f"edit migrate migrate; preview-group tasks 4; {UP}"
    + "; preview-run 1 token plain" * 2,
    "builds without a deploy": "preview-up 1 token failed-build; preview-close-during-build 2 token; preview-expire",
    "reopening without the volume's node": f"{UP}; "
    + "; ".join(f"partition {node} 25 preview-reopen 1 token" for node in range(3)),
}
INJECTED_BUGS = {  # by invariant: a sequence, a function and its replacement
    "preview-uses-only-its-own": (
        f"{UP}; preview-update 1 admin volume",
        f"{POLICY}._mount_violations",
        lambda *_: (),
    ),
    "preview-resolves-its-own-names": (
        "preview-up 1 token listable",
        "manager.dispatcher.endpoints.list_private_aliases",
        lambda *_: (),
    ),
    "preview-names-stay-private": (
        "preview-up 1 token listable",
        "manager.validation.preview_policy.hide_aliases",
        lambda _, attachment, __: attachment,
    ),
    "preview-changes-only-its-own": (
        "preview-variable 11 token; preview-rm 1 token",
        "manager.api.previews.find_preview",
        lambda view, name: next(each for each in view.all(Preview) if each.spec.name.startswith(name)),
    ),
    "preview-gets-only-its-variables": (
        f"variable set production; {UP}",
        "manager.stacks.variables.variables.read_inherited_variables",
        lambda view, stack, vault: _read_own_set(view, "shop", vault).layer_over(
            read_inherited_variables(view, stack, vault)
        ),
    ),
    "preview-removes-only-its-own": (
        "preview-variable 1 token; preview-variable 11 token; preview-rm 1 token",
        f"{LOOP}._delete_stack_objects",
        lambda view, preview: [
            DeleteObject(each) for each in view.all(StackVariables) if each.spec.name.startswith(preview.spec.name)
        ],
    ),
    "preview-count-is-bounded": (
        "preview-variable 1 token; preview-variable 11 token; preview-variable 2 token",
        "manager.validation.preview_records._check_can_create",
        lambda *_: None,
    ),
    "preview-tasks-are-bounded": (
        f"{UP}; preview-update 1 token replicas",
        "manager.validation.preview_limits._check_growth",
        lambda *_: None,
    ),
    "preview-resources-are-bounded": (UP, "manager.validation.admission.with_group_defaults", lambda spec, _: spec),
    "preview-stays-on-its-nodes": (
        f"preview-group avoids node1; edit replicas 3; {UP}",
        "manager.api.previews.admit_preview_group",
        lambda view, spec, current: current.spec if current else spec,
    ),
    "preview-features-stay-inactive": (
        "preview-up 1 token schedule; wait 70",
        "manager.validation.inactive_settings.stack_policy",
        lambda *_: PRODUCTION_POLICY,
    ),
    "preview-leaves-nothing": ("preview-build 1 token build; preview-expire", f"{LOOP}._delete_images", lambda *_: ()),
    "preview-expires": (
        "preview-variable 1 token; preview-expire",
        f"{LOOP}.preview_expiry",
        lambda preview, _: preview.deployed_at + timedelta(days=7),
    ),
    "preview-is-not-removed-early": (
        f"preview-group expire 400; {UP}; wait 300; {UP}; wait 200",
        f"{LOOP}.preview_expiry",
        lambda preview, _: preview.created_at + timedelta(seconds=400),
    ),
    "preview-starts-empty": (
        f"{UP}; preview-reopen 1 token",
        "tests.simulation.sequences.world.RowVolume.remove_from",
        lambda *_: None,
    ),
    "preview-keeps-its-data": (
        SEQUENCES["reopening without the volume's node"],
        "tests.simulation.sequences.world.RowVolume.remove_from",
        lambda volume, _: volume.remove(),  # by name
    ),
}


@pytest.mark.parametrize("name", SEQUENCES)
def test_known_sequence_keeps_all_invariants(name: str) -> None:
    run_steps(f"{SMALL}; {SEQUENCES[name]}".split("; "), log=print)


@pytest.mark.parametrize("invariant", INJECTED_BUGS)
def test_invariant_catches_an_injected_bug(invariant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    steps, function, replacement = INJECTED_BUGS[invariant]
    monkeypatch.setattr(function, replacement)
    with pytest.raises(Violation, match=f"^{invariant}:"):
        run_steps(f"{SMALL}; {steps}".split("; "), log=print)
