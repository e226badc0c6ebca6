"""Tests the policy declarations of fields, and each kind of restriction through every entry point.

tests/conformance/test_field_access.py submits every single field, which takes too long for the unit tests.
"""

from collections.abc import Iterator
from itertools import product
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY, FORWARDED_HEADER, Caller
from common.compose.names import STACK_LABEL
from common.model import (
    Cluster,
    Config,
    ConfigSpec,
    Node,
    Service,
    ServiceSpec,
    VolumePlacementSpec,
    VolumeSpec,
)
from common.model.policy import Rule, Setter, declared_fields
from common.model.shared import Driver
from common.model.web import WEB_SECRET_CONTEXTS, WebConfig
from manager.store.base import PutObject
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.entry_points import (
    ADMIN,
    ALICE,
    PRIVILEGED,
    UPDATES,
    VERA,
    call_entry_point,
    check_accepted,
    check_entry_points,
    cluster_objects,
    create,
    deploy_stack,
    follow_repository,
    plan_stack,
    plan_update,
    submit_update,
    update,
    viewer_responses,
)
from tests.unit.manager.api.field_cases import (
    BASE_SPEC,
    DERIVED_CASES,
    HOST,
    RULE_VIOLATIONS,
    SECRET,
    UNSUPPORTED_CASES,
    Json,
    container,
    leaf_paths,
    merge,
    mount,
    port,
)

pytestmark = pytest.mark.long

__all__ = ["cluster_objects"]


def undeclared_fields(kind: type[msgspec.Struct]) -> Iterator[str]:
    declared = {field.name: field for field in declared_fields(kind)}
    for name in kind.__struct_fields__:
        if (field := declared.get(name)) is None:
            yield f"{kind.__name__}.{name}"
        elif field.struct and field.policy.setter is not Setter.ADMIN:
            yield from undeclared_fields(field.struct)


@pytest.mark.parametrize("kind", [ServiceSpec, VolumeSpec, VolumePlacementSpec])
def test_every_field_declares_a_policy(kind: type[msgspec.Struct]) -> None:
    assert not [*undeclared_fields(kind)], "annotate these fields as common/model/policy.py describes"


def test_known_dangerous_fields_stay_restricted() -> None:
    """The other tests take their expectations from the declarations, so they cannot notice a weakened one."""
    fields = [path[-1] for path in leaf_paths(ServiceSpec)]
    assert {field.name for field in fields if field.policy.setter is Setter.ADMIN} >= {
        "annotations", "cgroupns_mode", "cpu_realtime_period", "cpu_realtime_runtime", "credential_spec", "device_cgroup_rules",
        "device_requests", "devices", "ipc_mode", "login", "mode", "oom_kill_disable", "pid_mode", "privileged", "profile",
        "haproxy_config", "runtime", "security_opt", "selinux_context", "userns_mode", "uts_mode",
    }  # fmt: skip
    assert {field.name for field in fields if field.policy.effect} >= {
        "allow", "basic_auth_secret", "host", "metric", "path", "port", "published_port", "target_port", "url", "users",
    }  # fmt: skip
    assert {field.name for field in fields if field.policy.mask} >= {
        "driver_opts", "env", "labels", "login", "options", "haproxy_config", "request_headers", "url", "users",
    }  # fmt: skip


@pytest.mark.parametrize("rule", Rule)
async def test_rule_rejects_value_at_every_entry_point(manager: Api, rule: Rule) -> None:
    for change in RULE_VIOLATIONS[rule]:
        await check_entry_points(manager, (create, *UPDATES), BASE_SPEC, merge(BASE_SPEC, change), allowed=False)


@pytest.mark.parametrize("exposure", [port(), {"Web": [{"Host": HOST}]}, {"Labels": {"shoal.web": HOST}}])
async def test_privileged_service_can_be_closed_but_not_exposed(manager: Api, exposure: Json) -> None:
    closed = merge(BASE_SPEC, PRIVILEGED)
    await check_entry_points(manager, UPDATES, closed, merge(closed, exposure), allowed=False)
    await check_entry_points(manager, UPDATES, merge(closed, exposure), closed, allowed=True)


async def test_service_cannot_be_exposed_while_privileged_tasks_remain(manager: Api) -> None:
    await manager.post("/services/create", merge(BASE_SPEC, PRIVILEGED))
    await manager.settle()
    check_accepted(await submit_update(manager, ALICE, BASE_SPEC))
    status, body = await submit_update(manager, ALICE, merge(BASE_SPEC, port()))
    assert (status, "still has an earlier version" in body["message"]) == (403, True)


async def test_only_admin_receives_encrypted_web_secrets(manager: Api) -> None:
    (cluster,) = manager.store.view().all(Cluster)
    secrets: dict[str, Any] = dict.fromkeys(WEB_SECRET_CONTEXTS, b"sealed")
    await manager.store.commit([PutObject(replace(cluster, web=WebConfig(**secrets)))])
    for user, expected in ((ADMIN, "c2VhbGVk"), (ALICE, "***"), (VERA, "***")):
        headers = {name: value for name, value in forwarded_headers(user).items() if name != FORWARDED_HEADER}
        _, info = await manager.call("GET", "/shoal/v1/swarm-info", headers=headers)
        assert info["Cluster"]["Web"] == dict.fromkeys(("SealedAccountKey", "SealedBindingKey", "SealedDNS"), expected)
    for user in (ALICE, VERA):
        assert (await manager.call("GET", "/swarm", headers=forwarded_headers(user)))[0] == 403


async def test_proxy_errors_are_hidden_from_viewers_and_other_stacks(manager: Api) -> None:
    await manager.post("/services/create", merge(BASE_SPEC, {"Web": [{"Host": HOST, "Raw": ["x"]}]}))
    (node,) = manager.store.view().all(Node)
    errors = {HOST: f"unknown keyword {SECRET}"}
    description = replace(
        node.description, raw_config_errors=errors, route_errors=errors, host_paths={f"/srv/{HOST}": ""}
    )
    await manager.store.commit([PutObject(replace(node, description=description))])
    assert SECRET in str(await manager.get("/shoal/v1/cluster/web"))
    assert not [text for text in await viewer_responses(manager) if SECRET in text]
    status, nodes = await manager.call("GET", "/nodes", headers=forwarded_headers(Caller("bob", DEPLOY, ("blog",))))
    assert (status, HOST in str(nodes)) == (200, False)


@pytest.mark.parametrize("name", UNSUPPORTED_CASES)
async def test_unsupported_field_is_rejected_for_every_role(manager: Api, name: str) -> None:
    """Rollbacks are omitted, because such a spec is never stored."""
    change, message = UNSUPPORTED_CASES[name]
    attempts = [*product((create, update, plan_update, deploy_stack, plan_stack), (ADMIN, ALICE))]
    for entry_point, user in (*attempts, (follow_repository, ADMIN)):
        status, body = await call_entry_point(manager, entry_point, user, BASE_SPEC, merge(BASE_SPEC, change))
        assert status in (400, 501), (entry_point.__name__, user.name, body)
        assert message in str(body).lower()


def test_every_derived_field_has_a_case() -> None:
    assert {path[-1].name for path in leaf_paths(ServiceSpec) if path[-1].policy.setter is Setter.MANAGER} == {
        *DERIVED_CASES
    }


@pytest.mark.parametrize("name", DERIVED_CASES)
async def test_deploy_user_cannot_choose_derived_field(manager: Api, name: str) -> None:
    change, expected = DERIVED_CASES[name]
    for entry_point in (create, update, deploy_stack):
        after = merge(merge(BASE_SPEC, container(Args=["new"])), change)
        check_accepted(await call_entry_point(manager, entry_point, ALICE, BASE_SPEC, after))
        (service,) = manager.store.view().all(Service)
        networks = service.spec.task_template.networks
        holder = service.spec if hasattr(service.spec, name) else networks[0]
        assert getattr(holder, name) in (expected, networks), entry_point.__name__


@pytest.mark.parametrize(
    ("reader", "allowed"),
    [
        (container(Env=['SCRIPT={{index .Service.Labels "tier"}}']), False),
        (container(Hostname='{{index . "Service" "Labels" "tier"}}'), False),
        (mount(Type="bind", Source="/srv/{{.Service.Labels.tier}}"), False),
        (container(Configs=[{"ConfigID": "shop_tpl", "ConfigName": "shop_tpl", "File": {"Name": "page"}}]), False),
        (container(Hostname="{{.Service.Name}}-{{ .Task.Slot }}"), True),
    ],
)
async def test_only_admin_changes_labels_that_a_privileged_template_reads(
    manager: Api, reader: Json, allowed: bool
) -> None:
    spec = ConfigSpec(name="shop_tpl", labels={STACK_LABEL: "shop"}, data=b"x", templating=Driver(name="golang"))
    await manager.store.commit([PutObject(Config(id="shop_tpl", spec=spec))])
    before, label = merge(merge(BASE_SPEC, PRIVILEGED), reader), {"Labels": {"tier": "front"}}
    await check_entry_points(manager, UPDATES, before, merge(before, label), allowed=allowed)
    await check_entry_points(manager, (update,), merge(before, label), before, allowed=allowed)


async def test_deploy_user_changes_labels_that_an_unprivileged_template_reads(manager: Api) -> None:
    before = merge(BASE_SPEC, container(Env=["TIER={{.Service.Labels.tier}}"]))
    await check_entry_points(manager, (update,), before, merge(before, {"Labels": {"tier": "front"}}), allowed=True)
