"""Tests task template versions: when they change, when one is reused, and which template a task runs."""

import pytest
from msgspec.structs import replace

from common.model import ContainerSpec, EndpointSpec, PortConfig, Service, ServiceSpec, TaskSpec, Version
from common.model.service import Placement, SecretReference, TaskRestartPolicy
from manager.state.tasks.specs import (
    apply_service_spec,
    force_new_version,
    is_version_outdated,
    prune_past_task_templates,
    task_template_at_version,
)


def spec(image: str, *host_ports: int, **labels: str) -> ServiceSpec:
    ports = [PortConfig(target_port=80, published_port=port, publish_mode="host") for port in host_ports]
    task = TaskSpec(container_spec=ContainerSpec(image=image))
    return ServiceSpec(name="web", task_template=task, endpoint_spec=EndpointSpec(ports=ports), labels=labels)


def service(*history: ServiceSpec) -> Service:
    current = Service(id="web", spec=history[0], spec_version=Version(index=1))
    for later in history[1:]:
        current = apply_service_spec(current, later)
    return current


def image(spec: TaskSpec) -> str:
    assert spec.container_spec is not None
    return spec.container_spec.image


def test_changed_template_gets_a_new_version_and_the_old_one_is_kept() -> None:
    changed = service(spec("a"), spec("b"), spec("c"))
    assert changed.spec_version.index == 3
    assert [image(task_template_at_version(changed, number)) for number in (1, 2, 3)] == ["a", "b", "c"]


def test_change_outside_the_template_keeps_the_version() -> None:
    assert service(spec("a"), spec("a", tier="front")).spec_version.index == 1


def test_reverted_template_reuses_its_version() -> None:
    reverted = service(spec("a"), spec("b"), spec("a"))
    assert reverted.spec_version.index == 1
    assert set(reverted.past_templates) == {2}
    assert apply_service_spec(reverted, spec("c")).spec_version.index == 3


def test_changing_host_ports_increments_the_version() -> None:
    moved = service(spec("a", 8080), spec("a", 8081))
    assert moved.spec_version.index == 2
    assert apply_service_spec(moved, spec("a", 8080)).spec_version.index == 3


def test_unused_templates_are_pruned() -> None:
    pruned = prune_past_task_templates(service(spec("a"), spec("b"), spec("c")), {2, 3})
    assert set(pruned.past_templates) == {2}
    assert image(task_template_at_version(pruned, 1)) == "c", "a pruned version must fall back to the current template"


def test_spec_change_records_the_preceding_object_version() -> None:
    stored = replace(service(spec("a")), version=Version(index=7))
    assert apply_service_spec(stored, spec("b")).respecified_at == 7


def spec_with_secret(id: str, image: str = "a", signal: str = "SIGHUP") -> ServiceSpec:
    secrets = [SecretReference(secret_id=id, secret_name="key")]
    container = ContainerSpec(image=image, secrets=secrets, on_change=signal)
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=container))


def test_secret_change_keeps_the_version_if_tasks_reload_in_place() -> None:
    first = service(spec_with_secret("1"))
    renewed = apply_service_spec(first, spec_with_secret("2"), in_place=True)
    assert (renewed.spec_version.index, renewed.past_templates) == (1, {})
    assert task_template_at_version(renewed, 1) == spec_with_secret("2").task_template
    assert apply_service_spec(first, spec_with_secret("2")).spec_version.index == 2, (
        "tasks must be replaced if a node lacks support for in-place updates"
    )
    assert apply_service_spec(first, spec_with_secret("2", "b"), in_place=True).spec_version.index == 2
    without_signal = service(spec_with_secret("1", signal=""))
    assert apply_service_spec(without_signal, spec_with_secret("2", signal=""), in_place=True).spec_version.index == 2


PLACEMENT = {"placement": Placement(constraints=["node.role==worker"])}
MUTABLE_CHANGES = [{"restart_policy": TaskRestartPolicy(condition="none")}, PLACEMENT]


def with_template(original: ServiceSpec, changes: dict) -> ServiceSpec:
    return replace(original, task_template=replace(original.task_template, **changes))


@pytest.mark.parametrize("changes", MUTABLE_CHANGES)
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (spec("a", 80), spec("a")),
        (spec("a", 80), spec("a", 81)),
        (spec("a"), spec("a", **{"shoal.web": "shop.example.com:80"})),
    ],
    ids=["removed host port", "changed host port", "first route"],
)
def test_new_endpoint_replaces_tasks_despite_a_change_that_keeps_them(
    before: ServiceSpec, after: ServiceSpec, changes: dict
) -> None:
    assert is_version_outdated(service(before, with_template(after, changes)), 1)


def test_new_endpoint_replaces_tasks_that_an_earlier_change_has_kept() -> None:
    moved = with_template(spec("a", 80), PLACEMENT)
    assert not is_version_outdated(service(spec("a", 80), moved), 1)
    assert is_version_outdated(service(spec("a", 80), moved, with_template(spec("a"), PLACEMENT)), 1)


def test_reverted_template_does_not_reuse_a_version_with_other_host_ports() -> None:
    assert service(spec("a", 80), spec("b"), spec("a")).spec_version.index == 3


def test_new_endpoint_replaces_tasks_that_the_previous_release_has_kept() -> None:
    moved = service(spec("a", 80), with_template(spec("a", 80), PLACEMENT))
    without_records = replace(moved, past_endpoints={})
    assert is_version_outdated(apply_service_spec(without_records, with_template(spec("a"), PLACEMENT)), 1)


def test_forced_restart_replaces_tasks_that_an_earlier_change_has_kept() -> None:
    moved = service(spec("a"), with_template(spec("a"), PLACEMENT))
    assert is_version_outdated(force_new_version(moved), 1)


@pytest.mark.parametrize("changes", MUTABLE_CHANGES)
def test_forced_restart_continues_after_a_change_that_keeps_tasks(changes: dict) -> None:
    restarted = force_new_version(service(spec("a")))
    assert is_version_outdated(apply_service_spec(restarted, with_template(spec("a"), changes)), 1)


def test_reverted_placement_keeps_the_tasks_of_a_forced_restart() -> None:
    moved = apply_service_spec(force_new_version(service(spec("a"))), with_template(spec("a"), PLACEMENT))
    reverted = apply_service_spec(prune_past_task_templates(moved, {1, 3}), spec("a"))
    assert is_version_outdated(reverted, 1)
    assert not is_version_outdated(reverted, 3)
