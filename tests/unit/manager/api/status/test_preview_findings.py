"""Injects each fault of an application into a preview, and checks that only those who ask for the preview learn of it."""

from typing import Any

import pytest

from common.compose.names import STACK_LABEL
from common.model import (
    Node,
    Preview,
    PreviewGroup,
    PreviewGroupSpec,
    PreviewSpec,
    Receiver,
    ReceiverSpec,
    RegistryBlob,
    RegistryContent,
    Service,
    Stack,
    VolumePlacement,
)
from common.model.slot_pin import AnonymousVolume
from common.protocol.checkup import STOP_IMPACT_PATH
from manager.api.status.status import PATH
from manager.controllers.notifications.alert_rules import alert_resolution_message, build_alerts
from manager.controllers.notifications.notifier import AlertRecorder
from manager.findings.finding import Category, Finding, Kind, SubjectType
from manager.findings.separate_alerts import with_separate_alert
from manager.state.stack_policy import (
    PRODUCTION_POLICY,
    owner_policy,
    stack_policy,
)
from manager.store.base import PutObject
from tests.harness.fault_injection import Shop, changed
from tests.harness.manager_metrics import manager_metrics
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.finding_reports import (
    LISTED_KINDS,
    healthy_shop,  # noqa: F401
    injected,
    read_alerts,
    read_doctor,
    read_status,
)

GROUP = PreviewGroup(id="group", spec=PreviewGroupSpec(name="pr", domain="preview.internal"))
APPLICATION_KINDS = [
    kind
    for kind in LISTED_KINDS
    if kind.value.subject_type not in (SubjectType.NODE, SubjectType.CLUSTER) and kind is not Kind.PROXY
]


async def put(manager: Api, *objects: Any) -> None:
    await manager.store.commit([*map(PutObject, objects)])


@pytest.fixture(autouse=True)
async def rename_shop(manager: Api, healthy_shop: None) -> None:  # noqa: F811
    """Rename the stack to pr-1, which is a preview once GROUP exists."""
    shop = Shop(manager.store.view())
    spec = shop.only(Service).spec
    mounts = [changed(mount, source="pr-1_data") for mount in spec.task_template.container_spec.mounts]
    labels = spec.labels | {STACK_LABEL: "pr-1"}
    spec = changed(spec, name="pr-1_web", labels=labels, task_template__container_spec__mounts=mounts)
    volume = shop.only(VolumePlacement, spec__name="pr-1_data")
    await put(manager, shop.only(Service, spec=spec), shop.only(Stack, spec__name="pr-1"), volume)


@pytest.mark.parametrize("kind", APPLICATION_KINDS, ids=lambda kind: kind.name.lower())
async def test_fault_is_reported_only_for_the_preview(manager: Api, kind: Kind) -> None:
    specs = (ReceiverSpec(name=name, stacks=[name], after=0) for name in ("pr", "pr-1", "pr-2"))
    await put(manager, GROUP, *(Receiver(id=spec.name, spec=spec) for spec in specs))
    recorder = AlertRecorder(manager.context)

    async with injected(manager, kind, recorder):
        status = await manager.get(PATH)
        assert (status["Level"], status["Problems"], status["Services"]) == ("ok", [], [])
        assert {problem["Stack"] for problem in status["Previews"]["Problems"]} == {"pr-1"}
        assert await read_status(manager, stack="pr-1")
        assert await read_doctor(manager) == set()
        assert await read_alerts(manager, recorder) == set()
        if kind.value.category is Category.FAULT:
            assert {each.id for each in manager.store.view().all(Receiver) if each.alerts} == {"pr", "pr-1"}


async def test_numbered_stack_without_a_group_is_production(manager: Api) -> None:
    recorder = AlertRecorder(manager.context)
    async with injected(manager, Kind.TASKS, recorder):
        assert "Previews" not in await manager.get(PATH)
        assert await read_status(manager)
        assert await read_alerts(manager, recorder)


async def test_certificate_alert_of_a_preview_does_not_hide_that_of_production(manager: Api) -> None:
    finding = Finding(Kind.CERTIFICATE, "error", "web", "failed", stack="shop", alert_subject="")
    alerts = {alert.stack: alert for alert in build_alerts([with_separate_alert(finding, "pr-1"), finding]).values()}
    assert alerts.keys() == {"shop", "pr-1"}
    assert alert_resolution_message(manager.store.view(), alerts["pr-1"]).startswith("preview pr-1: ")


async def test_preview_does_not_block_stopping_its_node(manager: Api) -> None:
    async def list_obstacles() -> set[str]:
        impact = await manager.get(f"{STOP_IMPACT_PATH}/{NODE}")
        return {finding["topic"] for finding in impact["findings"]} - {"quorum"}

    blob = RegistryBlob(id="blob", repository="pr-1-web", digest="sha512:a", content="sha256:a", size=1)
    await put(manager, blob, RegistryContent(id="sha256:a", size=1, holders=[NODE]))
    assert await list_obstacles() == {"services", "registry"}
    await put(manager, GROUP)
    assert await list_obstacles() == set()
    await put(manager, changed(blob, id="shared", repository="shop-web"))
    assert await list_obstacles() == {"registry"}


async def test_preview_has_no_series_that_could_fire_an_alert(manager: Api) -> None:
    service = Service(id="web", spec=Shop(manager.store.view()).only(Service).spec)
    assert "pr-1" in await manager_metrics(service)
    assert "pr-1" not in await manager_metrics(service, GROUP)


async def test_policy_follows_the_record_and_otherwise_the_name(manager: Api) -> None:
    await put(manager, GROUP, Preview(id="recorded", spec=PreviewSpec(name="unnumbered", group="pr")))
    view = manager.store.view()
    assert stack_policy(view, "unnumbered").group == "pr"
    assert stack_policy(view, "pr-7").group == "pr"
    assert stack_policy(view, "shop-7") == PRODUCTION_POLICY


async def test_volume_has_the_policy_of_its_recorded_owner(manager: Api) -> None:
    await put(manager, GROUP, Preview(id="second", spec=PreviewSpec(name="pr-2", group="pr")))
    view = manager.store.view()
    named = Shop(view).only(VolumePlacement)
    anonymous = changed(named, spec__name="a" * 64)
    owner = AnonymousVolume(service_id=Shop(view).only(Service).id)
    assert owner_policy(view, named).member == "pr-1"
    assert owner_policy(view, anonymous) == PRODUCTION_POLICY
    assert owner_policy(view, changed(anonymous, owner=owner)).member == "pr-1"

    node = view.get(Node, named.primary)
    await put(manager, changed(node, description__preview_volumes={"second": [anonymous.spec.name]}))
    assert owner_policy(manager.store.view(), anonymous).member == "pr-2"
