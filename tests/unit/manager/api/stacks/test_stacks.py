"""Tests the manager's stack API: transactional deploys, plans, revisions and removal of unused objects."""

import base64
import time
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, PINNED_NODE_KEY, VOLUMES_RENEWED_LABEL
from common.ids import options_fingerprint
from common.model import (
    Config,
    Network,
    Node,
    Secret,
    Service,
    Stack,
    Task,
    TaskState,
    TaskStatus,
    Volume,
)
from manager.api.stacks import stacks
from manager.stacks import revisions
from manager.store.base import DeleteObject, PutObject
from tests.harness.api_requests import DIGEST, STACKS, deploy_request, deploy_stack, project, shop_request
from tests.unit.manager.api.api import NODE, Api


async def converge_tasks(manager: Api) -> None:
    """Mark every task as running or shut down, according to its desired state."""
    await manager.settle()
    for task in manager.store.view().all(Task):
        should_run = task.desired_state.order <= TaskState.RUNNING.order
        state = TaskState.RUNNING if should_run else TaskState.SHUTDOWN
        if task.status.state is not state:
            await manager.store.commit(
                [PutObject(replace(task, status=TaskStatus(state=state, timestamp=task.created_at)))]
            )
    await manager.settle()


def shop_object_names(manager: Api, kind: Any) -> list[str]:
    return sorted(stored.spec.name for stored in manager.store.view().all(kind) if "shop" in stored.spec.name)


async def test_deploy_creates_all_objects_in_one_transaction(manager: Api) -> None:
    before = manager.store.view().revision
    steps = await deploy_stack(manager, shop_request())
    assert manager.store.view().revision == before + 1
    assert {key: step["Action"] for key, step in steps.items()} == dict.fromkeys(
        ["networks.default", "networks.front", "secrets.key", "configs.conf", "services.web", "services.db"], "create"
    )
    assert shop_object_names(manager, Service) == ["shop_db", "shop_web"]
    web = await manager.get("/services/shop_web")
    (secret,) = web["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert secret["SecretID"] == (await manager.get("/secrets/shop_key"))["ID"]
    history = (await manager.get(f"{STACKS}/shop"))["Revisions"]
    assert [(revision["Number"], revision["By"]) for revision in history] == [(1, "me@laptop")]


async def test_top_level_networks_set_by_another_client_are_not_a_change(manager: Api) -> None:
    await deploy_stack(manager, shop_request())
    await manager.settle()
    service = await manager.get("/services/shop_web")
    same = service["Spec"] | {"Networks": service["Spec"]["TaskTemplate"]["Networks"]}
    await manager.post("/services/shop_web/update", same, version=str(service["Version"]["Index"]))
    assert (await manager.get("/services/shop_web"))["Spec"]["Networks"] == same["Networks"]
    assert {step["Action"] for step in (await deploy_stack(manager, shop_request())).values()} == {"keep"}


async def test_deploy_with_any_invalid_service_changes_nothing(manager: Api) -> None:
    before = manager.store.view().revision
    invalid = project(
        web={"ports": ["80:80"], "deploy": {"placement": {"constraints": ["nonsense"]}}},
        other={"ports": ["81:80", "82:80"], "tty": "maybe"},
        third={"ports": ["80:81"], "secrets": ["ext"]},
        fourth={"networks": ["ext"]},
    )
    invalid |= {"secrets": {"ext": {"external": True}}, "networks": {"ext": {"external": True}}}
    status, response = await manager.call("POST", f"{STACKS}/shop", deploy_request(invalid))
    assert status == 400
    assert [error["Where"] for error in response["Faults"]] == ["services.other.tty", "services.web"]
    assert "must be true or false" in response["message"]
    assert manager.store.view().revision == before


async def test_missing_external_secret_is_rejected(manager: Api) -> None:
    compose = project(web={"secrets": ["ext"]}) | {"secrets": {"ext": {"external": True}}}
    _, response = await manager.call("POST", f"{STACKS}/shop", deploy_request(compose))
    assert [error["Where"] for error in response["Faults"]] == ["services.web.secrets"]
    assert "secret ext does not exist: create it" in response["message"]


async def test_external_volume_must_exist_on_an_eligible_node(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stacks, "MAX_VOLUME_RETRIES", 1)
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, "placement": {"constraints": ["node.labels.disk==ssd"]}}
    compose = project(db={"volumes": ["old:/d"], "deploy": deploy}) | {"volumes": {"old": {"external": True}}}
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, hostname="here", volumes=["other"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    message = 'services.db.volumes: external volume "old" not found'
    assert await manager.expect_error("POST", f"{STACKS}/shop", deploy_request(compose)) == (400, message)
    assert shop_object_names(manager, Service) == []
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(replace(node, description=replace(description, volumes=["old"])))])
    error = await manager.expect_error("POST", f"{STACKS}/shop", deploy_request(compose))
    assert error == (400, f"{message} on any node that can run the service: it exists on here")
    deploy["placement"] = {}
    await deploy_stack(manager, deploy_request(compose))


async def test_changing_driver_opts_of_an_existing_volume_is_rejected(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stacks, "MAX_VOLUME_RETRIES", 0)

    def make_request(**options: str) -> dict[str, Any]:
        return deploy_request(project(db={"volumes": ["data:/d"]}) | {"volumes": {"data": {"driver_opts": options}}})

    async def report_volumes(marks: dict[str, str] | None, *volumes: str) -> None:
        (node,) = manager.store.view().all(Node)
        description = replace(node.description, hostname="here", volumes=[*volumes], volume_fingerprints=marks)
        await manager.store.commit([PutObject(replace(node, description=description))])

    before, after = ({"type": "nfs", "device": f":/{name}", "o": "addr=192.0.2.1"} for name in ("old", "new"))
    await deploy_stack(manager, make_request(**before))
    await report_volumes({"shop_data": options_fingerprint(before)}, "shop_data")
    status, message = await manager.expect_error("POST", f"{STACKS}/shop?dry-run=true", make_request(**after))
    assert (status, "volume shop_data already exists on here with different driver_opts" in message) == (400, True)
    assert (await deploy_stack(manager, make_request(**before)))["services.db"]["Action"] == "keep"
    await report_volumes({}, "shop_data")
    assert (await manager.expect_error("POST", f"{STACKS}/shop", make_request(**after)))[0] == 400, (
        "the volume was created without options"
    )
    await report_volumes(None, "shop_data")  # an older node reports no option hashes
    assert (await deploy_stack(manager, make_request(**after)))["services.db"]["Action"] == "update"
    await report_volumes({"shop_data": options_fingerprint(before)}, "shop_data")
    assert (await deploy_stack(manager, make_request(**after)))["services.db"]["Action"] == "keep", (
        "an unchanged service must not be rejected"
    )
    await deploy_stack(manager, make_request(**before))
    await report_volumes({})
    await deploy_stack(manager, make_request(**after))


async def test_services_may_swap_their_ports(manager: Api) -> None:
    await deploy_stack(
        manager, deploy_request(project(a={"ports": ["80:80"]}, b={"ports": ["81:80"]}, c={"ports": ["82:80"]}))
    )
    await manager.settle()
    await deploy_stack(
        manager, deploy_request(project(a={"ports": ["81:80"]}, b={"ports": ["80:80"]}, d={"ports": ["82:80"]}))
    )
    await manager.settle()
    ports = {name: (await manager.get(f"/services/shop_{name}"))["Endpoint"]["Ports"][0] for name in "abd"}
    assert {name: port["PublishedPort"] for name, port in ports.items()} == {"a": 81, "b": 80, "d": 82}


async def test_changed_secret_is_replaced_and_old_one_removed_when_unused(manager: Api) -> None:
    await deploy_stack(manager, shop_request(b"one"))
    await converge_tasks(manager)
    old = (await manager.get("/secrets/shop_key"))["ID"]
    steps = await deploy_stack(manager, shop_request(b"two"))
    assert steps["secrets.key"]["Action"] == "update"
    assert (steps["services.web"]["Restarts"], steps["services.web"]["Why"]) == (1, ["secrets.shop_key"])
    assert steps["services.db"]["Action"] == "keep"
    await converge_tasks(manager)
    secret = manager.store.view().find(Secret, "name", "shop_key")[0]
    assert secret.id != old
    assert manager.vault.unseal_secret(secret).spec.data == b"two"
    assert len(shop_object_names(manager, Secret)) == 2, "the old secret must be kept for a rollback"
    await deploy_stack(manager, shop_request(b"two", hostname="other"))
    await converge_tasks(manager)
    await converge_tasks(manager)
    assert shop_object_names(manager, Secret) == ["shop_key"]


async def test_objects_dropped_from_the_file_are_removed(manager: Api) -> None:
    await deploy_stack(manager, shop_request())
    await converge_tasks(manager)
    steps = await deploy_stack(manager, deploy_request(project(db={})))
    removed = {key for key, step in steps.items() if step["Action"] == "remove"}
    assert removed == {"service shop_web", "network shop_front", "secret shop_key", "config shop_conf"}
    await converge_tasks(manager)
    await converge_tasks(manager)
    assert shop_object_names(manager, Network) == ["shop_default"]
    assert shop_object_names(manager, Secret) == shop_object_names(manager, Config) == []


async def test_rollback_restores_services_and_secrets_of_a_revision(manager: Api) -> None:
    await deploy_stack(manager, shop_request(b"one"))
    await converge_tasks(manager)
    no_revision = "stack shop has no earlier revision (available revisions: 1)"
    assert await manager.expect_error("POST", f"{STACKS}/shop/rollback") == (404, no_revision)
    await deploy_stack(manager, shop_request(b"two", hostname="new"))
    await converge_tasks(manager)
    plan = await manager.post(f"{STACKS}/shop/rollback", None, by="you@laptop")
    assert plan["Revision"] == 3
    await converge_tasks(manager)
    secret = manager.store.view().find(Secret, "name", "shop_key")[0]
    assert manager.vault.unseal_secret(secret).spec.data == b"one"
    assert "Hostname" not in (await manager.get("/services/shop_web"))["Spec"]["TaskTemplate"]["ContainerSpec"]
    last = (await manager.get(f"{STACKS}/shop"))["Revisions"][-1]
    assert (last["Number"], last["By"], last["Note"]) == (3, "you@laptop", "rollback to 1")
    assert (await manager.expect_error("POST", f"{STACKS}/shop/rollback", to="9")) == (
        404,
        "stack shop has no revision 9 (available revisions: 1, 2, 3)",
    )


async def test_secrets_are_never_stored_or_returned_in_plaintext(manager: Api) -> None:
    import msgspec

    await deploy_stack(manager, shop_request(b"hunter2hunter2"))
    stored = msgspec.msgpack.encode([*manager.store.view().all(Stack), *manager.store.view().all(Secret)])
    assert b"hunter2" not in stored
    responses = msgspec.json.encode([await manager.get(f"{STACKS}/shop"), await manager.get(STACKS)])
    assert b"hunter2" not in responses
    assert base64.b64encode(b"hunter2hunter2") not in responses


async def test_removing_a_stack_removes_all_its_objects(manager: Api) -> None:
    await deploy_stack(manager, shop_request())
    await converge_tasks(manager)
    removed = await manager.call("DELETE", f"{STACKS}/shop")
    assert removed[0] == 200
    assert len(removed[1]["Steps"]) == 6
    tasks = await manager.get("/tasks", filters='{"label": ["com.docker.stack.namespace=shop"]}')
    assert [task["DesiredState"] for task in tasks] == ["remove", "remove"]
    await converge_tasks(manager)
    await converge_tasks(manager)
    for kind in (Service, Network, Secret, Config, Stack):
        assert shop_object_names(manager, kind) == []
    assert (await manager.expect_error("DELETE", f"{STACKS}/shop"))[0] == 404


async def test_stack_disappears_when_its_last_service_is_removed(manager: Api) -> None:
    await deploy_stack(manager, deploy_request(project(web={}, db={})))
    await manager.settle()
    for name in ("web", "db"):
        assert [stack["Services"] for stack in await manager.get(STACKS)] == [2 if name == "web" else 1]
        await manager.call("DELETE", f"/services/shop_{name}")
        await manager.settle()
    assert await manager.get(STACKS) == []


async def test_200_services_are_one_transaction(manager: Api) -> None:
    services = {f"s{number}": {"ports": [f"{10000 + number}:80"], "secrets": ["key"]} for number in range(200)}
    request = deploy_request(project(**services) | {"secrets": {"key": {}}}, secrets_key=b"x")
    before, started_at = manager.store.view().revision, time.process_time()
    await deploy_stack(manager, request)
    elapsed = time.process_time() - started_at
    assert manager.store.view().revision == before + 1
    assert len(shop_object_names(manager, Service)) == 200
    assert elapsed < 20, "CPU time in seconds; about 1 is normal"


async def test_plan_reports_restarts_their_causes_and_scheduling_errors(manager: Api) -> None:
    def make_request(**db: Any) -> dict[str, Any]:
        web = {"environment": {"MODE": "fast"}, "deploy": {"replicas": 2, "labels": {"a": "b"}}}
        return deploy_request(project(web=web, db=db))

    node = manager.store.view().get(Node, NODE)
    assert node is not None
    await manager.store.commit([PutObject(replace(node, status=replace(node.status, state="ready")))])
    await deploy_stack(manager, make_request())
    await converge_tasks(manager)
    after = make_request(deploy={"replicas": 3, "placement": {"constraints": ["node.labels.disk==ssd"]}})
    after["Project"]["services"]["web"]["environment"] = {"MODE": "slow", "MORE": 1}
    after["Images"] = {"web": {"Digest": DIGEST}}
    before = manager.store.view().revision
    steps = await deploy_stack(manager, after, **{"dry-run": "1"})
    assert manager.store.view().revision == before, "a dry run must change nothing"
    web, db = steps["services.web"], steps["services.db"]
    assert web["Fields"] == [
        {"Name": "image", "Old": "busybox:latest", "New": f"busybox:latest@{DIGEST}"},
        {"Name": "environment.MODE", "Old": "fast", "New": "slow"},
        {"Name": "environment.MORE", "New": "1"},
    ]
    assert (web["Restarts"], web["Why"]) == (2, ["image", "environment.MODE", "environment.MORE"])
    assert "Restarts" not in db, "a placement change alone must not count as a restart"
    assert db["Trouble"] == "no suitable node (no node satisfies node.labels.disk==ssd)"


async def test_plan_shows_service_fields_in_compose_syntax(manager: Api) -> None:
    def make_request(**more: Any) -> dict[str, Any]:
        volumes = ["data:/data", "ext:/ext", "/srv:/srv:ro", "/own"]
        web = {"environment": {"PASSWORD": "x"}, "volumes": volumes, "ports": ["8080:80", "53/udp"], "secrets": ["key"]}
        sections = {"volumes": {"data": {}, "ext": {"external": True}}, "secrets": {"key": {}}}
        return deploy_request(project(web=web | more) | sections, secrets_key=b"x")

    def field_changes(step: dict[str, Any]) -> dict[str, tuple[str, str]]:
        return {field["Name"]: (field.get("Old", ""), field.get("New", "")) for field in step["Shown"]}

    plan = await manager.post(f"{STACKS}/shop", make_request(), **{"dry-run": "1"})
    assert [step["Name"] for step in plan["Steps"] if step["Kind"] == "volume"] == ["shop_data"]
    with_volume = await manager.post(f"{STACKS}/shop", make_request() | {"Volumes": ["shop_data"]}, **{"dry-run": "1"})
    assert "volume" not in [step["Kind"] for step in with_volume["Steps"]]
    assert field_changes(plan["Steps"][-1]) == {
        "image": ("", "busybox:latest"),
        "deploy.replicas": ("", "1"),
        "ports": ("", "53/udp, 8080:80"),
        "environment": ("", "PASSWORD"),
        "volumes": ("", "shop_data:/data, ext:/ext, /srv:/srv:ro, /own"),
        "secrets": ("", "shop_key"),
    }
    await deploy_stack(manager, make_request())
    plan = await manager.post(
        f"{STACKS}/shop", make_request(volumes=["data:/data"], ports=["8081:80"]), **{"dry-run": "1"}
    )
    assert field_changes(plan["Steps"][-1]) == {
        "ports": ("53/udp, 8080:80", "8081:80"),
        "volumes./ext": ("ext:/ext", ""),
        "volumes./srv": ("/srv:/srv:ro", ""),
        "volumes./own": ("/own", ""),
    }


async def test_volume_removal_stays_pending_until_nodes_confirm(manager: Api) -> None:
    compose_mode = {"labels": {COMPOSE_MODE_LABEL: "true"}}
    compose = project(web={"volumes": ["data:/data", "ext:/ext", "/anonymous"], "deploy": compose_mode})
    compose |= {"volumes": {"data": {}, "unused": {"name": "own"}, "ext": {"external": True}}}
    await deploy_stack(manager, deploy_request(compose))
    await converge_tasks(manager)
    removed = (await manager.call("DELETE", f"{STACKS}/shop", volumes="1"))[1]["Steps"]
    assert [step["Name"] for step in removed if step["Kind"] == "volume"] == ["own", "shop_data"]
    await converge_tasks(manager)
    removal_ids = {volume.spec.name: volume.id for volume in manager.store.view().all(Volume)}
    assert set(removal_ids) == {"own", "shop_data", "shop_*"}, "shop_* represents the anonymous volumes"
    await deploy_stack(manager, deploy_request(compose))
    await converge_tasks(manager)
    assert [volume.spec.name for volume in manager.store.view().all(Volume)] == ["own"], (
        "volumes that a service uses again must not be removed"
    )
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    description = replace(node.description, removed_volumes=[removal_ids["own"]])
    await manager.store.commit([PutObject(replace(node, description=description))])
    await manager.settle()
    assert manager.store.view().count(Volume) == 0


async def test_removing_a_stack_with_volumes_covers_every_slot(manager: Api) -> None:
    compose = project(db={"volumes": ["data:/data"]}) | {"volumes": {"data": {"name": "db-{{.Task.Slot}}"}}}
    await deploy_stack(manager, deploy_request(compose))
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    description = replace(node.description, volumes=["db-1", "db-12", "db-", "db-x", "mydb-3"])
    await manager.store.commit([PutObject(replace(node, description=description))])
    removed = (await manager.call("DELETE", f"{STACKS}/shop", volumes="1"))[1]["Steps"]
    assert [step["Name"] for step in removed if step["Kind"] == "volume"] == ["db-1", "db-12"]


async def test_anonymous_volumes_are_renewed_only_when_tasks_are_replaced(manager: Api) -> None:
    def make_request(level: int, **more: Any) -> dict[str, Any]:
        deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}}
        return {
            **deploy_request(project(db={"volumes": ["/d"], "environment": {"LEVEL": level}, "deploy": deploy})),
            **more,
        }

    async def renewal_label() -> Any:
        return (await manager.get("/services/shop_db"))["Spec"]["Labels"].get(VOLUMES_RENEWED_LABEL)

    await deploy_stack(manager, make_request(1))
    await converge_tasks(manager)
    assert not (await manager.post(f"{STACKS}/shop", make_request(1, RenewVolumes=True)))["Changed"]
    assert await renewal_label() is None, "no task is replaced"
    (field,) = (await deploy_stack(manager, make_request(2, RenewVolumes=True)))["services.db"]["Fields"]
    assert (field["Name"], await renewal_label()) == ("environment.LEVEL", "2")
    await converge_tasks(manager)
    await deploy_stack(manager, make_request(3))
    assert await renewal_label() == "2"


async def test_plan_notes_node_bound_services_and_volumes(manager: Api) -> None:
    """The notes are omitted in a single-node cluster."""
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}}
    pinned = {
        name: {PINNED_NODE_KEY: {"id": "n", "reason": f"./{name} is a directory on node n"}} for name in ("a", "b")
    }
    request = deploy_request(project(db={"volumes": ["/d"], "deploy": deploy}, web={"deploy": deploy}, **pinned))
    assert not (await manager.post(f"{STACKS}/shop", request, **{"dry-run": "1"}))["Notes"]
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([PutObject(Node(id="other", description=node.description, status=node.status))])
    pin_note, volume_note = (await manager.post(f"{STACKS}/shop", request))["Notes"]
    assert pin_note == "services a, b are pinned to one node: ./a is a directory on node n, and 1 more"
    assert volume_note.startswith("service db: anonymous volumes stay on their node")


async def test_oversized_integer_is_rejected(manager: Api) -> None:
    request = deploy_request(project(web={"environment": {"A": 1 << 70}}))
    status, message = await manager.expect_error("POST", f"{STACKS}/shop", request)
    assert (status, "is out of range" in message) == (400, True)


async def test_revision_history_is_limited_by_count_and_size(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(12):
        await deploy_stack(manager, shop_request(b"%d" % number))
    retained = (await manager.get(f"{STACKS}/shop"))["Revisions"]
    assert [revision["Number"] for revision in retained] == [*range(3, 13)]
    monkeypatch.setattr(revisions, "MAX_REVISIONS_SIZE", 400_000)
    for number in range(6):
        request = shop_request()
        request["Contents"]["configs.conf"] = base64.b64encode(b"%d" % number * 90_000).decode()
        await deploy_stack(manager, request)
    retained = (await manager.get(f"{STACKS}/shop"))["Revisions"]
    assert [revision["Number"] for revision in retained] == [*range(15, 19)]
    (stack,) = manager.store.view().all(Stack)
    assert set(stack.contents) == {key for revision in stack.revisions for key in revision.contents.values()}


async def test_partial_deploy_changes_only_named_services_and_their_dependencies(manager: Api) -> None:
    await deploy_stack(manager, shop_request())
    before = {name: await manager.get(f"/services/shop_{name}") for name in ("web", "db")}
    compose = project(web={"command": "new"}, db={"command": "new", "secrets": ["more"]}, cache={})
    compose |= {"networks": {"front": {"internal": True}}, "secrets": {"key": {}, "more": {}}}
    request = {**deploy_request(compose, secrets_key=b"two", secrets_more=b"more"), "Only": ["db"]}
    steps = await deploy_stack(manager, request)
    assert {key: step["Action"] for key, step in steps.items()} == {
        "networks.default": "keep",
        "secrets.more": "create",
        "services.db": "update",
    }
    assert await manager.get("/services/shop_web") == before["web"]
    assert (await manager.get("/services/shop_db"))["Version"] != before["db"]["Version"]
    assert shop_object_names(manager, Secret) == ["shop_key", "shop_more"]
    current = (await manager.get(f"{STACKS}/shop"))["Revisions"][-1]["Project"]
    assert current["services"]["web"]["networks"] == ["front"], "a service that was not named must be unchanged"
    assert (current["services"]["db"]["command"], sorted(current["services"]), current["networks"]) == (
        "new", ["db", "web"], {"front": {}},
    )  # fmt: skip
    assert not (await manager.post(f"{STACKS}/shop", request))["Changed"]
    (step,) = [s for s in (await manager.post(f"{STACKS}/shop/rollback", None))["Steps"] if s["Action"] == "update"]
    assert step["Name"] == "shop_db"


async def test_services_of_an_inactive_profile_are_kept(manager: Api) -> None:
    tool = {"secrets": ["key"], "networks": ["tools"]}
    await deploy_stack(
        manager,
        deploy_request(
            project(web={}, tool=tool) | {"secrets": {"key": {}}, "networks": {"tools": {}}}, secrets_key=b"x"
        ),
    )
    before = await manager.get("/services/shop_tool")
    later = {**deploy_request(project(web={"command": "new"})), "Inactive": ["tool", "never_ran"]}
    steps = await deploy_stack(manager, later)
    assert {key: step["Action"] for key, step in steps.items()} == {
        "networks.default": "keep",
        "services.web": "update",
    }
    assert await manager.get("/services/shop_tool") == before
    current = (await manager.get(f"{STACKS}/shop"))["Revisions"][-1]["Project"]
    assert (sorted(current["services"]), current["networks"]) == (["tool", "web"], {"tools": {}})
    assert not (await manager.post(f"{STACKS}/shop", later))["Changed"]
    assert (await deploy_stack(manager, {**later, "Inactive": []}))["service shop_tool"]["Action"] == "remove"


async def test_invalid_partial_deploys_are_rejected(manager: Api) -> None:
    error = await manager.expect_error("POST", f"{STACKS}/shop", {**shop_request(), "Only": ["x"]})
    assert error == (400, "service x is not defined in the project")
    invalid = {**deploy_request(project(web={"secrets": 5}, db={})), "Only": ["web"]}
    assert (await manager.expect_error("POST", f"{STACKS}/shop", invalid))[0] == 400
    await deploy_stack(manager, shop_request())
    (stack,) = manager.store.view().all(Stack)
    await manager.store.commit([DeleteObject(stack)])
    status, message = await manager.expect_error("POST", f"{STACKS}/shop", {**shop_request(), "Only": ["web"]})
    assert (status, "deploy the whole stack once before deploying individual services" in message) == (409, True)


async def test_partial_deploy_adopts_a_docker_stack_and_keeps_other_services(manager: Api) -> None:
    await deploy_stack(manager, shop_request())
    (stack,) = manager.store.view().all(Stack)
    await manager.store.commit([DeleteObject(stack)])
    for command, secret in (("one", "create"), ("two", "keep")):
        named = {"networks": {"default": {"internal": True}}, "secrets": {"new": {}}}
        request = deploy_request(project(db={"command": command}) | named, secrets_new=b"new")
        steps = await deploy_stack(manager, {**request, "Only": ["db"], "KeepNetworks": True})
        assert [step["Action"] for step in steps.values()] == ["keep", secret, "update"], steps
    removed = [
        step for step in (await manager.post(f"{STACKS}/shop/rollback", None))["Steps"] if step["Action"] == "remove"
    ]
    assert (removed, shop_object_names(manager, Service)) == ([], ["shop_db", "shop_web"])


async def test_on_change_avoids_restart(manager: Api) -> None:
    extension = {"x-shoal": {"on_change": "hup"}}
    await deploy_stack(manager, shop_request(**extension))
    await converge_tasks(manager)
    before = await live_web_task_ids(manager)
    step = (await deploy_stack(manager, shop_request(b"three", **extension)))["services.web"]
    assert (step.get("Restarts", 0), step["Fields"]) == (
        0, [{"Name": "secrets.shop_key", "Old": "old content", "New": "new content"}],
    )  # fmt: skip
    await converge_tasks(manager)
    assert await live_web_task_ids(manager) == before
    assert shop_object_names(manager, Secret)[0] == "shop_key"


async def live_web_task_ids(manager: Api) -> set[str]:
    (service,) = [s for s in manager.store.view().all(Service) if s.spec.name == "shop_web"]
    tasks = manager.store.view().find(Task, "service", service.id)
    return {task.id for task in tasks if task.desired_state is TaskState.RUNNING}


async def test_plan_shows_schedule_autoscale_and_canary_in_compose_syntax(manager: Api) -> None:
    async def field_changes(hours: int) -> dict[str, tuple[str, str]]:
        time = f"{hours}h"
        schedule = {"cron": "0 3 * * *", "timezone": "Europe/Berlin", "start_deadline": time}
        deploy = {
            "autoscale": {"max": 3 * hours, "cpu": "70%", "down_after": time},
            "update_config": {"canary": 1, "then": time},
        }
        steps = await deploy_stack(
            manager, deploy_request(project(backup={"x-shoal": {"schedule": schedule}}, web={"deploy": deploy}))
        )
        fields = (field for step in steps.values() for field in step.get("Shown", ()))
        return {field["Name"]: (field.get("Old", ""), field["New"]) for field in fields}

    new = await field_changes(1)
    assert new["x-shoal.schedule"] == ("", "0 3 * * * (Europe/Berlin)")
    assert (new["deploy.autoscale"], new["deploy.update_config.canary"]) == (("", "1 to 3 tasks"), ("", "1"))
    durations = ("x-shoal.schedule.start_deadline", "deploy.autoscale.down_after", "deploy.update_config.then")
    assert await field_changes(2) == {
        "deploy.autoscale.max": ("3", "6"),
        **dict.fromkeys(durations, ("1h0m0s", "2h0m0s")),
    }
