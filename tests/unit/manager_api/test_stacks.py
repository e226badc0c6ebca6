"""Stacks over a manager's API: one transaction for a project, revisions, and what goes when nothing uses it."""

import base64
import time
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import AS_PROJECT, RENEWED
from common.compose.service import PLACE
from common.ids import mark
from common.model import (
    Config,
    Network,
    Node,
    NodeDescription,
    Secret,
    Service,
    Stack,
    Task,
    TaskState,
    TaskStatus,
    Volume,
)
from common.model.beyond import KNOWN
from common.model.node import EngineDescription
from manager.api import stacks
from manager.stacks import revisions
from manager.store.base import Delete, Put
from tests.unit.manager_api.api import NODE, Api

PATH = "/shoal/v1/cluster/stacks"
DIGEST = "sha256:" + "a" * 64


def project(**services: Any) -> dict[str, Any]:
    return {"services": {name: {"image": "busybox", **service} for name, service in services.items()}}


def body(project: dict[str, Any], **contents: bytes) -> dict[str, Any]:
    """`contents` by "secrets_key"."""
    packed = {name.replace("_", ".", 1): base64.b64encode(data).decode() for name, data in contents.items()}
    return {"Project": project, "Contents": packed, "By": "me@laptop"}


def shop(password: bytes = b"one", **web: Any) -> dict[str, Any]:
    found = project(web={"secrets": ["key"], "configs": ["conf"], "networks": ["front"], **web}, db={})
    found |= {"networks": {"front": {}}, "secrets": {"key": {}}, "configs": {"conf": {}}}
    return body(found, secrets_key=password, configs_conf=b"conf")


async def up(manager: Api, wanted: dict[str, Any], name: str = "shop", **query: str) -> dict[str, dict[str, Any]]:
    """What is said of each object that the file names, by its place there; of others by kind and name."""
    plan = await manager.post(f"{PATH}/{name}", wanted, **query)
    return {step.get("Key") or f"{step['Kind']} {step['Name']}": step for step in plan["Steps"]}


async def run(manager: Api) -> None:
    """All tasks that are wanted to run do, the others end."""
    await manager.settle()
    for task in manager.store.view().all(Task):
        wanted = task.desired_state.order <= TaskState.RUNNING.order
        state = TaskState.RUNNING if wanted else TaskState.SHUTDOWN
        if task.status.state is not state:
            await manager.store.commit([Put(replace(task, status=TaskStatus(state=state, timestamp=task.created_at)))])
    await manager.settle()


def names(manager: Api, kind: Any) -> list[str]:
    return sorted(found.spec.name for found in manager.store.view().all(kind) if "shop" in found.spec.name)


async def test_a_project_becomes_what_it_says_in_one_transaction(manager: Api) -> None:
    before = manager.store.view().revision
    steps = await up(manager, shop())
    assert manager.store.view().revision == before + 1
    assert {place: step["Action"] for place, step in steps.items()} == dict.fromkeys(
        ["networks.default", "networks.front", "secrets.key", "configs.conf", "services.web", "services.db"], "create"
    )
    assert names(manager, Service) == ["shop_db", "shop_web"]
    web = await manager.get("/services/shop_web")
    (secret,) = web["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert secret["SecretID"] == (await manager.get("/secrets/shop_key"))["ID"]
    found = (await manager.get(f"{PATH}/shop"))["Revisions"]
    assert [(revision["Number"], revision["By"]) for revision in found] == [(1, "me@laptop")]


async def test_networks_that_another_client_named_at_the_top_are_no_change(manager: Api) -> None:
    await up(manager, shop())
    await manager.settle()
    seen = await manager.get("/services/shop_web")
    same = seen["Spec"] | {"Networks": seen["Spec"]["TaskTemplate"]["Networks"]}
    await manager.post("/services/shop_web/update", same, version=str(seen["Version"]["Index"]))
    assert (await manager.get("/services/shop_web"))["Spec"]["Networks"] == same["Networks"]
    assert {step["Action"] for step in (await up(manager, shop())).values()} == {"keep"}


async def test_no_part_is_deployed_where_one_is_wrong(manager: Api) -> None:
    before = manager.store.view().revision
    wrong = project(
        web={"ports": ["80:80"], "deploy": {"placement": {"constraints": ["nonsense"]}}},
        other={"ports": ["81:80", "82:80"], "tty": "maybe"},
        third={"ports": ["80:81"], "secrets": ["ext"]},
        fourth={"networks": ["ext"]},
    )
    wrong |= {"secrets": {"ext": {"external": True}}, "networks": {"ext": {"external": True}}}
    status, answer = await manager.call("POST", f"{PATH}/shop", body(wrong))
    assert status == 400
    assert [fault["Where"] for fault in answer["Faults"]] == ["services.other.tty", "services.web"]
    assert "true or false is needed" in answer["message"]
    assert manager.store.view().revision == before


async def test_what_a_service_names_must_be_there(manager: Api) -> None:
    wanted = project(web={"secrets": ["ext"]}) | {"secrets": {"ext": {"external": True}}}
    _, answer = await manager.call("POST", f"{PATH}/shop", body(wanted))
    assert [fault["Where"] for fault in answer["Faults"]] == ["services.web.secrets"]
    assert "secret ext is not there: create it" in answer["message"]


async def test_an_external_volume_must_be_where_the_service_may_run(
    manager: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stacks, "SIGNS", 1)
    deploy = {"labels": {AS_PROJECT: "true"}, "placement": {"constraints": ["node.labels.disk==ssd"]}}
    wanted = project(db={"volumes": ["old:/d"], "deploy": deploy}) | {"volumes": {"old": {"external": True}}}
    (node,) = manager.store.view().all(Node)
    told = replace(node.description, hostname="here", volumes=["other"])
    await manager.store.commit([Put(replace(node, description=told))])
    sentence = 'services.db.volumes: external volume "old" not found'
    assert await manager.refused("POST", f"{PATH}/shop", body(wanted)) == (400, sentence)
    assert names(manager, Service) == []
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([Put(replace(node, description=replace(told, volumes=["old"])))])
    refused = await manager.refused("POST", f"{PATH}/shop", body(wanted))
    assert refused == (400, f"{sentence} where the service may run: it is on here")
    deploy["placement"] = {}
    await up(manager, body(wanted))


async def test_a_volume_keeps_the_options_that_it_was_made_with(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stacks, "SIGNS", 0)

    def wanted(**options: str) -> dict[str, Any]:
        return body(project(db={"volumes": ["data:/d"]}) | {"volumes": {"data": {"driver_opts": options}}})

    async def told(marks: dict[str, str] | None, *volumes: str) -> None:
        (node,) = manager.store.view().all(Node)
        description = replace(node.description, hostname="here", volumes=[*volumes], volume_marks=marks)
        await manager.store.commit([Put(replace(node, description=description))])

    before, after = ({"type": "nfs", "device": f":/{name}", "o": "addr=192.0.2.1"} for name in ("old", "new"))
    await up(manager, wanted(**before))
    await told({"shop_data": mark(before)}, "shop_data")
    status, sentence = await manager.refused("POST", f"{PATH}/shop?dry-run=true", wanted(**after))
    assert (status, "volume shop_data is there with other driver_opts (on here)" in sentence) == (400, True)
    assert (await up(manager, wanted(**before)))["services.db"]["Action"] == "keep"
    await told({}, "shop_data")
    assert (await manager.refused("POST", f"{PATH}/shop", wanted(**after)))[0] == 400, "it was made without any"
    await told(None, "shop_data")  # a node of an earlier release
    assert (await up(manager, wanted(**after)))["services.db"]["Action"] == "update"
    await told({"shop_data": mark(before)}, "shop_data")
    assert (await up(manager, wanted(**after)))["services.db"]["Action"] == "keep", "nothing stops for it"
    await up(manager, wanted(**before))
    await told({})
    await up(manager, wanted(**after))


async def test_services_may_swap_their_ports(manager: Api) -> None:
    await up(manager, body(project(a={"ports": ["80:80"]}, b={"ports": ["81:80"]}, c={"ports": ["82:80"]})))
    await manager.settle()
    await up(manager, body(project(a={"ports": ["81:80"]}, b={"ports": ["80:80"]}, d={"ports": ["82:80"]})))
    await manager.settle()
    found = {name: (await manager.get(f"/services/shop_{name}"))["Endpoint"]["Ports"][0] for name in "abd"}
    assert {name: port["PublishedPort"] for name, port in found.items()} == {"a": 81, "b": 80, "d": 82}


async def test_changed_content_makes_a_new_secret_and_the_old_one_goes_when_nothing_needs_it(manager: Api) -> None:
    await up(manager, shop(b"one"))
    await run(manager)
    old = (await manager.get("/secrets/shop_key"))["ID"]
    steps = await up(manager, shop(b"two"))
    assert steps["secrets.key"]["Action"] == "update"
    assert (steps["services.web"]["Restarts"], steps["services.web"]["Why"]) == (1, ["secrets.shop_key"])
    assert steps["services.db"]["Action"] == "keep"
    await run(manager)
    secret = manager.store.view().find(Secret, "name", "shop_key")[0]
    assert secret.id != old
    assert manager.vault.open(secret).spec.data == b"two"
    assert len(names(manager, Secret)) == 2, "the service may go back to the old one"
    await up(manager, shop(b"two", hostname="other"))
    await run(manager)
    await run(manager)
    assert names(manager, Secret) == ["shop_key"]


async def test_what_the_file_has_no_more_goes(manager: Api) -> None:
    await up(manager, shop())
    await run(manager)
    steps = await up(manager, body(project(db={})))
    gone = {place for place, step in steps.items() if step["Action"] == "remove"}
    assert gone == {"service shop_web", "network shop_front", "secret shop_key", "config shop_conf"}
    await run(manager)
    await run(manager)
    assert names(manager, Network) == ["shop_default"]
    assert names(manager, Secret) == names(manager, Config) == []


async def test_a_rollback_brings_back_all_of_a_revision(manager: Api) -> None:
    await up(manager, shop(b"one"))
    await run(manager)
    none = "stack shop has no earlier revision: kept are 1"
    assert await manager.refused("POST", f"{PATH}/shop/rollback") == (404, none)
    await up(manager, shop(b"two", hostname="new"))
    await run(manager)
    plan = await manager.post(f"{PATH}/shop/rollback", None, by="you@laptop")
    assert plan["Revision"] == 3
    await run(manager)
    secret = manager.store.view().find(Secret, "name", "shop_key")[0]
    assert manager.vault.open(secret).spec.data == b"one"
    assert "Hostname" not in (await manager.get("/services/shop_web"))["Spec"]["TaskTemplate"]["ContainerSpec"]
    last = (await manager.get(f"{PATH}/shop"))["Revisions"][-1]
    assert (last["Number"], last["By"], last["Note"]) == (3, "you@laptop", "rollback to 1")
    assert (await manager.refused("POST", f"{PATH}/shop/rollback", to="9")) == (
        404,
        "stack shop has no revision 9: kept are 1, 2, 3",
    )


async def test_secrets_lie_nowhere_in_the_clear(manager: Api) -> None:
    import msgspec

    await up(manager, shop(b"hunter2hunter2"))
    stored = msgspec.msgpack.encode([*manager.store.view().all(Stack), *manager.store.view().all(Secret)])
    assert b"hunter2" not in stored
    shown = msgspec.json.encode([await manager.get(f"{PATH}/shop"), await manager.get(PATH)])
    assert b"hunter2" not in shown
    assert base64.b64encode(b"hunter2hunter2") not in shown


async def test_a_stack_goes_with_its_services(manager: Api) -> None:
    await up(manager, shop())
    await run(manager)
    gone = await manager.call("DELETE", f"{PATH}/shop")
    assert gone[0] == 200
    assert len(gone[1]["Steps"]) == 6
    ending = await manager.get("/tasks", filters='{"label": ["com.docker.stack.namespace=shop"]}')
    assert [task["DesiredState"] for task in ending] == ["remove", "remove"]
    await run(manager)
    await run(manager)
    for kind in (Service, Network, Secret, Config, Stack):
        assert names(manager, kind) == []
    assert (await manager.refused("DELETE", f"{PATH}/shop"))[0] == 404


async def test_stacks_that_other_clients_remove_are_gone(manager: Api) -> None:
    await up(manager, body(project(web={}, db={})))
    await manager.settle()
    for name in ("web", "db"):
        assert [stack["Services"] for stack in await manager.get(PATH)] == [2 if name == "web" else 1]
        await manager.call("DELETE", f"/services/shop_{name}")
        await manager.settle()
    assert await manager.get(PATH) == []


async def test_200_services_are_one_transaction(manager: Api) -> None:
    services = {f"s{number}": {"ports": [f"{10000 + number}:80"], "secrets": ["key"]} for number in range(200)}
    wanted = body(project(**services) | {"secrets": {"key": {}}}, secrets_key=b"x")
    before, begin = manager.store.view().revision, time.process_time()
    await up(manager, wanted)
    took = time.process_time() - begin
    assert manager.store.view().revision == before + 1
    assert len(names(manager, Service)) == 200
    assert took < 20, "seconds of processor time, where one is usual"


async def test_a_plan_says_which_tasks_restart_why_and_whether_they_fit(manager: Api) -> None:
    def wanted(**db: Any) -> dict[str, Any]:
        web = {"environment": {"MODE": "fast"}, "deploy": {"replicas": 2, "labels": {"a": "b"}}}
        return body(project(web=web, db=db))

    node = manager.store.view().get(Node, NODE)
    assert node is not None
    await manager.store.commit([Put(replace(node, status=replace(node.status, state="ready")))])
    await up(manager, wanted())
    await run(manager)
    after = wanted(deploy={"replicas": 3, "placement": {"constraints": ["node.labels.disk==ssd"]}})
    after["Project"]["services"]["web"]["environment"] = {"MODE": "slow", "MORE": 1}
    after["Images"] = {"web": {"Digest": DIGEST}}
    before = manager.store.view().revision
    steps = await up(manager, after, **{"dry-run": "1"})
    assert manager.store.view().revision == before, "a plan changes nothing"
    web, db = steps["services.web"], steps["services.db"]
    assert web["Fields"] == [
        {"Name": "image", "Old": "busybox:latest", "New": f"busybox:latest@{DIGEST}"},
        {"Name": "environment.MODE", "Old": "fast", "New": "slow"},
        {"Name": "environment.MORE", "New": "1"},
    ]
    assert (web["Restarts"], web["Why"]) == (2, ["image", "environment.MODE", "environment.MORE"])
    assert "Restarts" not in db, "another place is no reason to stop a task that may stay"
    assert db["Trouble"] == "no suitable node (no node has node.labels.disk==ssd)"


async def test_a_plan_shows_services_as_files_write_them(manager: Api) -> None:
    def wanted(**more: Any) -> dict[str, Any]:
        volumes = ["data:/data", "ext:/ext", "/srv:/srv:ro", "/own"]
        web = {"environment": {"PASSWORD": "x"}, "volumes": volumes, "ports": ["8080:80", "53/udp"], "secrets": ["key"]}
        sections = {"volumes": {"data": {}, "ext": {"external": True}}, "secrets": {"key": {}}}
        return body(project(web=web | more) | sections, secrets_key=b"x")

    def told(step: dict[str, Any]) -> dict[str, tuple[str, str]]:
        return {field["Name"]: (field.get("Old", ""), field.get("New", "")) for field in step["Shown"]}

    plan = await manager.post(f"{PATH}/shop", wanted(), **{"dry-run": "1"})
    assert [step["Name"] for step in plan["Steps"] if step["Kind"] == "volume"] == ["shop_data"]
    there = await manager.post(f"{PATH}/shop", wanted() | {"Volumes": ["shop_data"]}, **{"dry-run": "1"})
    assert "volume" not in [step["Kind"] for step in there["Steps"]]
    assert told(plan["Steps"][-1]) == {
        "image": ("", "busybox:latest"),
        "deploy.replicas": ("", "1"),
        "ports": ("", "53/udp, 8080:80"),
        "environment": ("", "PASSWORD"),
        "volumes": ("", "shop_data:/data, ext:/ext, /srv:/srv:ro, /own"),
        "secrets": ("", "shop_key"),
    }
    await up(manager, wanted())
    plan = await manager.post(f"{PATH}/shop", wanted(volumes=["data:/data"], ports=["8081:80"]), **{"dry-run": "1"})
    assert told(plan["Steps"][-1]) == {
        "ports": ("53/udp, 8080:80", "8081:80"),
        "volumes./ext": ("ext:/ext", ""),
        "volumes./srv": ("/srv:/srv:ro", ""),
        "volumes./own": ("/own", ""),
    }


async def test_volumes_are_wanted_gone_until_all_nodes_say_so(manager: Api) -> None:
    as_project = {"labels": {AS_PROJECT: "true"}}
    wanted = project(web={"volumes": ["data:/data", "ext:/ext", "/anonymous"], "deploy": as_project})
    wanted |= {"volumes": {"data": {}, "unused": {"name": "own"}, "ext": {"external": True}}}
    await up(manager, body(wanted))
    await run(manager)
    gone = (await manager.call("DELETE", f"{PATH}/shop", volumes="1"))[1]["Steps"]
    assert [step["Name"] for step in gone if step["Kind"] == "volume"] == ["own", "shop_data"]
    await run(manager)
    wishes = {volume.spec.name: volume.id for volume in manager.store.view().all(Volume)}
    assert set(wishes) == {"own", "shop_data", "shop_*"}, "the last one stands for the anonymous ones"
    await up(manager, body(wanted))
    await run(manager)
    assert [volume.spec.name for volume in manager.store.view().all(Volume)] == ["own"], "a service wants the others"
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    described = replace(node.description, removed_volumes=[wishes["own"]])
    await manager.store.commit([Put(replace(node, description=described))])
    await manager.settle()
    assert manager.store.view().count(Volume) == 0


async def test_volumes_of_all_slots_go(manager: Api) -> None:
    wanted = project(db={"volumes": ["data:/data"]}) | {"volumes": {"data": {"name": "db-{{.Task.Slot}}"}}}
    await up(manager, body(wanted))
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    told = replace(node.description, volumes=["db-1", "db-12", "db-", "db-x", "mydb-3"])
    await manager.store.commit([Put(replace(node, description=told))])
    gone = (await manager.call("DELETE", f"{PATH}/shop", volumes="1"))[1]["Steps"]
    assert [step["Name"] for step in gone if step["Kind"] == "volume"] == ["db-1", "db-12"]


async def test_replaced_tasks_may_have_new_anonymous_volumes(manager: Api) -> None:
    def wanted(level: int, **more: Any) -> dict[str, Any]:
        deploy = {"labels": {AS_PROJECT: "true"}}
        return {**body(project(db={"volumes": ["/d"], "environment": {"LEVEL": level}, "deploy": deploy})), **more}

    async def renewed() -> Any:
        return (await manager.get("/services/shop_db"))["Spec"]["Labels"].get(RENEWED)

    await up(manager, wanted(1))
    await run(manager)
    assert not (await manager.post(f"{PATH}/shop", wanted(1, RenewVolumes=True)))["Changed"]
    assert await renewed() is None, "no task is replaced"
    (field,) = (await up(manager, wanted(2, RenewVolumes=True)))["services.db"]["Fields"]
    assert (field["Name"], await renewed()) == ("environment.LEVEL", "2")
    await run(manager)
    await up(manager, wanted(3))
    assert await renewed() == "2"


async def test_it_is_said_what_stays_on_its_node(manager: Api) -> None:
    """Not where there is only one."""
    deploy = {"labels": {AS_PROJECT: "true"}}
    places = {name: {PLACE: {"id": "n", "reason": f"./{name} is a folder of node n"}} for name in ("a", "b")}
    wanted = body(project(db={"volumes": ["/d"], "deploy": deploy}, web={"deploy": deploy}, **places))
    assert not (await manager.post(f"{PATH}/shop", wanted, **{"dry-run": "1"}))["Notes"]
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([Put(Node(id="other", description=node.description, status=node.status))])
    held, kept = (await manager.post(f"{PATH}/shop", wanted))["Notes"]
    assert held == "services a, b run on one node only: ./a is a folder of node n, and 1 more"
    assert kept.startswith("service db: anonymous volumes stay on their node")


async def test_numbers_that_cannot_be_kept_are_refused(manager: Api) -> None:
    wanted = body(project(web={"environment": {"A": 1 << 70}}))
    status, message = await manager.refused("POST", f"{PATH}/shop", wanted)
    assert (status, "number" in message or "integer" in message.lower()) == (400, True)


async def test_ten_revisions_are_kept_or_fewer_large_ones(manager: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(12):
        await up(manager, shop(b"%d" % number))
    kept = (await manager.get(f"{PATH}/shop"))["Revisions"]
    assert [revision["Number"] for revision in kept] == [*range(3, 13)]
    monkeypatch.setattr(revisions, "SPACE", 400_000)
    for number in range(6):
        wanted = shop()
        wanted["Contents"]["configs.conf"] = base64.b64encode(b"%d" % number * 90_000).decode()
        await up(manager, wanted)
    kept = (await manager.get(f"{PATH}/shop"))["Revisions"]
    assert [revision["Number"] for revision in kept] == [*range(15, 19)]
    (stack,) = manager.store.view().all(Stack)
    assert set(stack.contents) == {key for revision in stack.revisions for key in revision.contents.values()}


async def test_a_cluster_with_a_manager_of_an_earlier_release_keeps_no_revisions(manager: Api) -> None:
    node = manager.store.view().get(Node, NODE)
    assert node is not None
    old = NodeDescription(hostname="old", engine=EngineDescription(engine_version="1"))
    await manager.store.commit([Put(replace(node, description=old))])
    plan = await manager.post(f"{PATH}/shop", shop())
    assert plan["Notes"] == ["manager old is of an earlier release, which knows no revisions: none is kept"]
    assert (names(manager, Service), names(manager, Stack)) == (["shop_db", "shop_web"], [])
    status, said = await manager.refused("POST", f"{PATH}/shop/follow", {"URL": "https://git.example/x.git"})
    assert (status, said) == (409, "manager old is of an earlier release, which knows no stacks: upgrade it first")


async def test_some_services_with_what_they_use(manager: Api) -> None:
    await up(manager, shop())
    before = {name: await manager.get(f"/services/shop_{name}") for name in ("web", "db")}
    found = project(web={"command": "new"}, db={"command": "new", "secrets": ["more"]}, cache={})
    found |= {"networks": {"front": {"internal": True}}, "secrets": {"key": {}, "more": {}}}
    wanted = {**body(found, secrets_key=b"two", secrets_more=b"more"), "Only": ["db"]}
    steps = await up(manager, wanted)
    assert {place: step["Action"] for place, step in steps.items()} == {
        "networks.default": "keep",
        "secrets.more": "create",
        "services.db": "update",
    }
    assert await manager.get("/services/shop_web") == before["web"]
    assert (await manager.get("/services/shop_db"))["Version"] != before["db"]["Version"]
    assert names(manager, Secret) == ["shop_key", "shop_more"]
    present = (await manager.get(f"{PATH}/shop"))["Revisions"][-1]["Project"]
    assert present["services"]["web"]["networks"] == ["front"], "as it was"
    assert (present["services"]["db"]["command"], sorted(present["services"]), present["networks"]) == (
        "new", ["db", "web"], {"front": {}},
    )  # fmt: skip
    assert not (await manager.post(f"{PATH}/shop", wanted))["Changed"]
    (step,) = [s for s in (await manager.post(f"{PATH}/shop/rollback", None))["Steps"] if s["Action"] == "update"]
    assert step["Name"] == "shop_db"


async def test_services_stay_whose_profile_is_off_now(manager: Api) -> None:
    tool = {"secrets": ["key"], "networks": ["tools"]}
    await up(
        manager,
        body(project(web={}, tool=tool) | {"secrets": {"key": {}}, "networks": {"tools": {}}}, secrets_key=b"x"),
    )
    before = await manager.get("/services/shop_tool")
    later = {**body(project(web={"command": "new"})), "Inactive": ["tool", "never_ran"]}
    steps = await up(manager, later)
    assert {place: step["Action"] for place, step in steps.items()} == {
        "networks.default": "keep",
        "services.web": "update",
    }
    assert await manager.get("/services/shop_tool") == before
    present = (await manager.get(f"{PATH}/shop"))["Revisions"][-1]["Project"]
    assert (sorted(present["services"]), present["networks"]) == (["tool", "web"], {"tools": {}})
    assert not (await manager.post(f"{PATH}/shop", later))["Changed"]
    assert (await up(manager, {**later, "Inactive": []}))["service shop_tool"]["Action"] == "remove"


async def test_services_that_cannot_be_deployed_alone(manager: Api) -> None:
    refused = await manager.refused("POST", f"{PATH}/shop", {**shop(), "Only": ["x"]})
    assert refused == (400, "the project has no service x")
    wrong = {**body(project(web={"secrets": 5}, db={})), "Only": ["web"]}
    assert (await manager.refused("POST", f"{PATH}/shop", wrong))[0] == 400
    await up(manager, shop())
    (stack,) = manager.store.view().all(Stack)
    await manager.store.commit([Delete(stack)])
    status, said = await manager.refused("POST", f"{PATH}/shop", {**shop(), "Only": ["web"]})
    assert (status, "deploy it once without naming services" in said) == (409, True)


async def test_a_stack_of_docker_is_taken_over_and_keeps_what_the_file_does_not_name(manager: Api) -> None:
    await up(manager, shop())
    (stack,) = manager.store.view().all(Stack)
    await manager.store.commit([Delete(stack)])
    for command, secret in (("one", "create"), ("two", "keep")):
        named = {"networks": {"default": {"internal": True}}, "secrets": {"new": {}}}
        wanted = body(project(db={"command": command}) | named, secrets_new=b"new")
        steps = await up(manager, {**wanted, "Only": ["db"], "KeepNetworks": True})
        assert [step["Action"] for step in steps.values()] == ["keep", secret, "update"], steps
    gone = [step for step in (await manager.post(f"{PATH}/shop/rollback", None))["Steps"] if step["Action"] == "remove"]
    assert (gone, names(manager, Service)) == ([], ["shop_db", "shop_web"])


async def test_tasks_hear_of_other_content_unless_a_node_does_not_know_how(manager: Api) -> None:
    own = {"x-shoal": {"on_change": "hup"}}
    await up(manager, shop(**own))
    await run(manager)
    before = await tasks_of(manager)
    step = (await up(manager, shop(b"two", **own)))["services.web"]
    assert (step["Restarts"], step["Action"]) == (1, "update"), "the node says nothing of itself"
    await run(manager)
    assert await tasks_of(manager) != before
    (node,) = manager.store.view().all(Node)
    await manager.store.commit([Put(replace(node, description=NodeDescription(task_fields=KNOWN)))])
    before = await tasks_of(manager)
    step = (await up(manager, shop(b"three", **own)))["services.web"]
    assert (step.get("Restarts", 0), step["Fields"]) == (
        0, [{"Name": "secrets.shop_key", "Old": "old content", "New": "new content"}],
    )  # fmt: skip
    await run(manager)
    assert await tasks_of(manager) == before
    assert names(manager, Secret)[0] == "shop_key"


async def tasks_of(manager: Api) -> set[str]:
    (service,) = [s for s in manager.store.view().all(Service) if s.spec.name == "shop_web"]
    tasks = manager.store.view().find(Task, "service", service.id)
    return {task.id for task in tasks if task.desired_state is TaskState.RUNNING}


async def test_a_plan_shows_schedules_autoscaling_and_canaries_in_the_files_words(manager: Api) -> None:
    async def shown(hours: int) -> dict[str, tuple[str, str]]:
        time = f"{hours}h"
        schedule = {"cron": "0 3 * * *", "timezone": "Europe/Berlin", "start_deadline": time}
        deploy = {
            "autoscale": {"max": 3 * hours, "cpu": "70%", "down_after": time},
            "update_config": {"canary": 1, "then": time},
        }
        steps = await up(manager, body(project(backup={"x-shoal": {"schedule": schedule}}, web={"deploy": deploy})))
        fields = (field for step in steps.values() for field in step.get("Shown", ()))
        return {field["Name"]: (field.get("Old", ""), field["New"]) for field in fields}

    new = await shown(1)
    assert new["x-shoal.schedule"] == ("", "0 3 * * * (Europe/Berlin)")
    assert (new["deploy.autoscale"], new["deploy.update_config.canary"]) == (("", "1 to 3 tasks"), ("", "1"))
    durations = ("x-shoal.schedule.start_deadline", "deploy.autoscale.down_after", "deploy.update_config.then")
    assert await shown(2) == {"deploy.autoscale.max": ("3", "6"), **dict.fromkeys(durations, ("1h0m0s", "2h0m0s"))}
