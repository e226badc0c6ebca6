"""Tests what a user with the deploy role can see and change. All requests go through the manager API."""

from typing import Any
from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from common.auth import caller, role_permissions
from common.auth.caller import FORWARDED_HEADER, Caller
from common.compose.names import STACK_LABEL
from common.model import Node, Service, User, UserSpec
from common.model.kinds import stored_name
from common.model.node import AttachedContainer
from manager.state.scoped_view import StackScopedView
from manager.store.base import KINDS, PutObject
from tests.harness.api_requests import STACKS, deploy_request, project
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.stack_specs import (
    stack_service_spec,
)

ALICE = Caller("alice", "deploy", ("shop",))


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        (
            {"Mounts": [{"Type": "bind", "Source": "/etc", "Target": "/x"}]},
            "is not allowed to mount /etc from the host",
        ),
        (
            {"Mounts": [{"Type": "volume", "Source": "blog_data", "Target": "/x"}]},
            "is not allowed to use volume blog_data",
        ),
        (
            {"Mounts": [{"Type": "volume", "Source": "shop_eu_data", "Target": "/x"}]},
            "is not allowed to use volume shop_eu_data",
        ),
        (
            {"Mounts": [{"Type": "volume", "Source": "shop_{{.Task.Slot}}", "Target": "/x"}]},
            "is not allowed to use volume",
        ),
        (
            {
                "Mounts": [
                    {
                        "Type": "volume",
                        "Source": "shop_x",
                        "Target": "/x",
                        "VolumeOptions": {"DriverConfig": {"Name": "local", "Options": {"o": "bind", "device": "/"}}},
                    }
                ]
            },
            "can expose host directories and devices",
        ),
        ({"Privileged": True}, "is not allowed to set privileged"),
        ({"CapabilityAdd": ["NET_RAW", "SYS_ADMIN"]}, "is not allowed to add the capability CAP_SYS_ADMIN"),
        ({"CapabilityAdd": ["all"]}, "is not allowed to add the capability CAP_ALL"),
        ({"Devices": [{"PathOnHost": "/dev/sda"}]}, "is not allowed to set devices"),
        ({"PidMode": "host"}, "is not allowed to set pid mode host"),
        ({"IpcMode": "host"}, "is not allowed to set ipc mode host"),
        ({"UsernsMode": "host"}, "is not allowed to set userns mode host"),
        ({"SecurityOpt": ["seccomp=unconfined"]}, "is not allowed to set security opt seccomp=unconfined"),
        ({"Privileges": {"Seccomp": {"Mode": "unconfined"}}}, "is not allowed to set seccomp mode unconfined"),
        ({"PostStart": [{"Command": ["id"], "Privileged": True}]}, "is not allowed to set privileged in a hook"),
        ({"Annotations": {"run.oci.seccomp_bpf_data": "x"}}, "is not allowed to set annotations"),
        ({"Image": "localhost:5000/blog/web"}, "which belongs to stack blog"),
    ],
)
async def test_service_cannot_access_the_host_or_other_stacks(
    manager: Api, alice: dict[str, str], container: dict[str, Any], expected: str
) -> None:
    for other in ("blog", "shop_eu"):
        await manager.post("/services/create", stack_service_spec(f"{other}_web", other))
    status, message = await manager.expect_error("POST", "/services/create", stack_service_spec(**container), alice)
    assert status == 403
    assert expected in message
    assert message.endswith("user alice has the deploy role for shop")
    created = await manager.post("/services/create", stack_service_spec(), alice)
    service = await manager.get(f"/services/{created['ID']}")
    update = {"version": str(service["Version"]["Index"])}
    assert (
        await manager.expect_error(
            "POST", f"/services/{created['ID']}/update", stack_service_spec(**container), alice, **update
        )
    )[0] == 403


def test_every_stored_kind_has_a_visibility_rule() -> None:
    """Each new kind needs a row in common/auth/role_permissions.py."""
    needed_for_requests = {"Cluster", "RegistryContent"}  # needed to serve any request
    visible_unless_owned = {"RegistryTag", "RegistryManifest", "RegistryBlob"}  # visible unless a stack owns them
    rows = {row.name.partition(" ")[0]: row for row in role_permissions.KIND_PERMISSIONS}
    rows |= {"webcertificates": rows["web"], "volumehomes": rows["volumes"], "backuptargets": rows["backups"]}
    rows |= {"registryaccounts": rows["registry"], "receivers": rows["notification"], "slotpins": rows["pins"]}
    rows |= {"previewgroups": rows["preview"], "listedhostnames": rows["web"]}
    empty_view = MagicMock()
    empty_view.find.return_value = []
    for kind in KINDS:
        name = stored_name(kind)
        unowned = MagicMock(spec=kind)
        unowned.spec = MagicMock(ingress=False, driver="overlay")
        unowned.repository = "unowned"
        visible = (
            name in needed_for_requests | visible_unless_owned
            or rows[name.lower().removesuffix("s") + "s"].others == role_permissions.SEE
        )
        assert StackScopedView(empty_view, ALICE.stacks).is_visible(unowned) is visible, name


async def test_foreign_networks_and_secrets_are_unusable_unless_shared(manager: Api, alice: dict[str, str]) -> None:
    ids = {}
    for name, labels in (("blog_x", {STACK_LABEL: "blog"}), ("plain", {}), ("open", {"shoal.shared": ""})):
        ids[name] = (await manager.post("/secrets/create", {"Name": name, "Data": "eA==", "Labels": labels}))["ID"]
        await manager.post("/networks/create", {"Name": name, "Driver": "overlay", "Labels": labels})
    for name in ids:
        file = {"Name": name, "UID": "0", "GID": "0", "Mode": 292}
        secrets = [{"SecretID": ids[name], "SecretName": name, "File": file}]
        by_secret = await manager.call(
            "POST", "/services/create", stack_service_spec(f"shop_s{name}", Secrets=secrets), alice
        )
        networks = {"Networks": [{"Target": name}]}
        by_network = await manager.call(
            "POST", "/services/create", stack_service_spec(f"shop_n{name}", task=networks), alice
        )
        assert (by_secret[0], by_network[0]) == ((201, 201) if name == "open" else (400, 404))
    host = {"Networks": [{"Target": "host"}]}
    assert (await manager.expect_error("POST", "/services/create", stack_service_spec(task=host), alice))[0] == 403
    visible = {secret["Spec"]["Name"] for secret in (await manager.call("GET", "/secrets", headers=alice))[1]}
    assert visible == {"open"}


async def test_log_options_are_restricted_unless_driver_is_local(manager: Api, alice: dict[str, str]) -> None:
    """The node's default driver could send log lines to the host's syslog."""

    async def create_with_log_driver(number: int, name: str, **options: str) -> int:
        driver = {"LogDriver": {"Name": name, "Options": options}}
        return (
            await manager.call("POST", "/services/create", stack_service_spec(f"shop_{number}", task=driver), alice)
        )[0]

    sizes = {"max-size": "1m", "max-file": "2", "cache-disabled": "true", "mode": "non-blocking"}
    assert await create_with_log_driver(0, "", **sizes) == 201
    assert await create_with_log_driver(1, "json-file", labels="a", tag="x") == 201
    assert await create_with_log_driver(4, "local", env="a") == 201
    for driver in ("", "journald"):
        for option in ("tag", "labels-regex", "env", "syslog-address", "gelf-address", "cache-x"):
            assert await create_with_log_driver(2, driver, **sizes, **{option: "x"}) == 403, (driver, option)
    assert await create_with_log_driver(3, "syslog") == 403


async def test_volumes_of_a_removed_stack_stay_protected(manager: Api, alice: dict[str, str]) -> None:
    mounts = {"Mounts": [{"Type": "volume", "Source": "shop_eu_data", "Target": "/x"}]}
    assert (await manager.call("POST", "/services/create", stack_service_spec("shop_one", **mounts), alice))[0] == 201
    (node,) = manager.store.view().all(Node)
    await manager.store.commit(
        [PutObject(replace(node, description=replace(node.description, volume_stacks=["shop_eu"])))]
    )
    assert (await manager.call("POST", "/services/create", stack_service_spec("shop_two", **mounts), alice))[0] == 403
    assert "shop_eu" not in str(await manager.call("GET", "/nodes", headers=alice))


async def test_namespace_label_cannot_move_a_service_between_stacks(manager: Api, alice: dict[str, str]) -> None:
    for stack in ("", "blog"):
        assert (await manager.expect_error("POST", "/services/create", stack_service_spec(stack=stack), alice))[
            0
        ] == 403
    own_id = (await manager.post("/services/create", stack_service_spec(), alice))["ID"]
    other_id = (await manager.post("/services/create", stack_service_spec("blog_web", "blog")))["ID"]
    for id, name, stack in ((own_id, "shop_web", ""), (own_id, "shop_web", "blog"), (other_id, "blog_web", "shop")):
        version = str((await manager.get(f"/services/{id}"))["Version"]["Index"])
        status, _ = await manager.expect_error(
            "POST", f"/services/{id}/update", stack_service_spec(name, stack), alice, version=version
        )
        assert status == (404 if id == other_id else 403)
    assert (await manager.expect_error("DELETE", f"/services/{other_id}", headers=alice))[0] == 404
    assert (await manager.call("DELETE", f"/services/{own_id}", headers=alice))[0] == 200


async def test_privileged_service_can_be_scaled_but_not_modified(manager: Api, alice: dict[str, str]) -> None:
    bind = {"Mounts": [{"Type": "bind", "Source": "/srv", "Target": "/x"}]}
    id = (await manager.post("/services/create", stack_service_spec(**bind)))["ID"]

    async def update(spec: dict[str, Any], user_headers: dict[str, str] | None, **fields: str) -> int:
        version = str((await manager.get(f"/services/{id}"))["Version"]["Index"])
        return (await manager.call("POST", f"/services/{id}/update", spec, user_headers, version=version, **fields))[0]

    def is_confined() -> bool:
        service = manager.store.view().get(Service, id)
        return service is not None and service.spec.confined

    assert await update({**stack_service_spec(**bind), "Mode": {"Replicated": {"Replicas": 3}}}, alice) == 200
    assert not is_confined()
    assert await update(stack_service_spec(**bind, Args=["sh"]), alice) == 403
    assert await update(stack_service_spec(), alice) == 200
    assert is_confined()
    assert await update(stack_service_spec(**bind), None) == 200
    assert await update(stack_service_spec(), alice) == 200
    assert await update(stack_service_spec(), alice, rollback="previous") == 403


async def test_other_stacks_cannot_be_planned_or_changed(manager: Api, alice: dict[str, str]) -> None:
    plain = deploy_request(project(web={}))
    await manager.post(f"{STACKS}/blog", plain)
    assert (await manager.call("POST", f"{STACKS}/shop", plain, alice))[0] == 200
    for query in ({}, {"dry-run": "1"}):
        status, message = await manager.expect_error("POST", f"{STACKS}/blog", plain, alice, **query)
        assert (status, "access to stack blog is denied" in message) == (403, True)
        bound = deploy_request(project(web={"volumes": [{"type": "bind", "source": "/etc", "target": "/x"}]}))
        assert (await manager.expect_error("POST", f"{STACKS}/shop", bound, alice, **query))[0] == 403
    for method, path in (("POST", "blog/rollback"), ("DELETE", "blog"), ("POST", "shop/follow")):
        assert (await manager.expect_error(method, f"{STACKS}/{path}", headers=alice))[0] == 403, path
    assert [stack["Name"] for stack in (await manager.call("GET", STACKS, headers=alice))[1]] == ["shop"]
    assert (await manager.expect_error("GET", f"{STACKS}/blog", headers=alice))[0] == 404


async def test_revision_author_is_the_authenticated_caller(manager: Api) -> None:
    caller.set_caller(Caller("alice", "deploy", ("shop",), "10.0.0.7"))
    alice = caller.caller_headers() | {FORWARDED_HEADER: "1.50"}
    caller.set_caller(caller.DAEMON)
    for image in ("a", "b"):
        await manager.post(f"{STACKS}/shop", deploy_request(project(web={"image": image})) | {"By": "root@m1"}, alice)
    await manager.post(f"{STACKS}/shop/rollback", None, alice, by="root@m1")
    await manager.post(f"{STACKS}/shop", deploy_request(project(web={"image": "c"})) | {"By": "anna@laptop"})
    revisions = (await manager.get(f"{STACKS}/shop"))["Revisions"]
    assert [revision["By"] for revision in revisions] == ["alice@10.0.0.7"] * 3 + ["anna@laptop"]


async def test_lists_contain_only_objects_of_the_callers_stacks(manager: Api, alice: dict[str, str]) -> None:
    for stack in ("shop", "blog"):
        await manager.post("/services/create", stack_service_spec(f"{stack}_web", stack))
    await manager.settle()
    assert len(await manager.get("/tasks")) == 2
    for path in ("/services", "/tasks"):
        assert len((await manager.call("GET", path, headers=alice))[1]) == 1, path


async def test_view_role_sees_redacted_env_and_config_data(manager: Api, alice: dict[str, str]) -> None:
    caller.set_caller(Caller("vera", "view"))
    vera = caller.caller_headers() | {FORWARDED_HEADER: "1.50"}
    caller.set_caller(caller.DAEMON)
    id = (await manager.post("/services/create", stack_service_spec(Env=["PASSWORD=x", "EMPTY"])))["ID"]
    await manager.post("/configs/create", {"Name": "c", "Data": "eA=="})
    _, service = await manager.call("GET", f"/services/{id}", headers=vera)
    assert service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["PASSWORD=***", "EMPTY=***"]
    _, configs = await manager.call("GET", "/configs", headers=vera)
    assert configs[0]["Spec"]["Data"] == "***"
    assert (await manager.expect_error("DELETE", f"/services/{id}", headers=vera))[0] == 403


async def test_created_objects_must_have_the_stack_name_as_prefix(manager: Api, alice: dict[str, str]) -> None:
    """This prevents name squatting and names that look like IDs. The error also does not reveal whether the name exists."""
    labels = {STACK_LABEL: "shop"}
    for name in ("taken", "free"):
        if name == "taken":
            await manager.post("/services/create", stack_service_spec(name, "blog"))
            await manager.post("/secrets/create", {"Name": name, "Data": "eA=="})
            await manager.post("/networks/create", {"Name": name, "Driver": "overlay"})
        outcomes = set()
        for path, request in (
            ("/services/create", stack_service_spec(name)),
            ("/secrets/create", {"Name": name, "Data": "eA==", "Labels": labels}),
            ("/networks/create", {"Name": name, "Driver": "overlay", "Labels": labels}),
        ):
            status, message = await manager.expect_error("POST", path, request, alice)
            outcomes.add((status, message.partition(" must be named STACK_NAME")[1] != ""))
        assert outcomes == {(403, True)}
    status, message = await manager.expect_error(
        "POST", "/services/create", stack_service_spec(ContainerName="0123456789ab"), alice
    )
    assert (status, "is not allowed to use the container name" in message) == (403, True)
    secrets = {"secrets": {"a": {"name": "taken", "file": "a"}}}
    deployment = deploy_request({**project(web={"secrets": ["a"]}), **secrets}) | {"Contents": {"secrets.a": "eA=="}}
    assert "must be named STACK_NAME" in (await manager.expect_error("POST", f"{STACKS}/shop", deployment, alice))[1]


async def test_secret_update_does_not_leak_content_of_other_stacks(manager: Api, alice: dict[str, str]) -> None:
    id = (await manager.post("/secrets/create", {"Name": "blog_pw", "Data": "eA==", "Labels": {STACK_LABEL: "blog"}}))[
        "ID"
    ]
    version = str((await manager.get(f"/secrets/{id}"))["Version"]["Index"])
    responses = [
        await manager.expect_error(
            "POST", f"/secrets/{id}/update", {"Name": "blog_pw", "Data": data}, alice, version=version
        )
        for data in ("eA==", "eQ==")
    ]
    assert responses == [(404, f"secret {id} not found")] * 2


async def test_port_conflict_does_not_identify_service_of_another_stack(manager: Api, alice: dict[str, str]) -> None:
    ports = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}
    id = (await manager.post("/services/create", stack_service_spec("blog_web", "blog") | ports))["ID"]
    _, message = await manager.expect_error("POST", "/services/create", stack_service_spec() | ports, alice)
    assert "already in use by a service in another stack" in message
    assert "blog" not in message
    assert id not in message


async def test_tasks_default_to_the_stack_network_and_aliases_are_restricted(
    manager: Api, alice: dict[str, str]
) -> None:
    """Tasks of deploy users stay off the node's shared bridge. On a shared network, they cannot claim the aliases of other stacks."""
    id = (await manager.post("/services/create", stack_service_spec(), alice))["ID"]
    service, networks = await manager.get(f"/services/{id}"), await manager.get("/networks")
    stack_network = next(network for network in networks if network["Name"] == "shop_default")
    assert [n["Target"] for n in service["Spec"]["TaskTemplate"]["Networks"]] == [stack_network["Id"]]
    assert stack_network["Labels"] == {STACK_LABEL: "shop"}
    await manager.post("/networks/create", {"Name": "open", "Driver": "overlay", "Labels": {"shoal.shared": ""}})
    attachments = {"Networks": [{"Target": "open", "Aliases": ["api", "shop_other"]}]}
    id = (await manager.post("/services/create", stack_service_spec("shop_api", task=attachments), alice))["ID"]
    service = await manager.get(f"/services/{id}")
    assert service["Spec"]["TaskTemplate"]["Networks"][0]["Aliases"] == ["shop_other"]
    attachments = {"Networks": [{"Target": "open", "Aliases": ["pay.example.com"]}]}
    assert (
        "is not allowed to use the alias"
        in (
            await manager.expect_error(
                "POST", "/services/create", stack_service_spec("shop_b", task=attachments), alice
            )
        )[1]
    )


async def test_new_alias_on_a_shared_network_stays_within_the_stack(manager: Api, alice: dict[str, str]) -> None:
    await manager.post("/networks/create", {"Name": "open", "Driver": "overlay", "Labels": {"shoal.shared": ""}})
    attachments = {"Networks": [{"Target": "open", "Aliases": ["postgres"]}]}
    for name, creator, field in (("shop_own", alice, "StackAliases"), ("shop_published", {}, "Aliases")):
        spec = stack_service_spec(name, task=attachments)
        id = (await manager.post("/services/create", spec, creator))["ID"]
        version = (await manager.get(f"/services/{id}"))["Version"]["Index"]
        await manager.post(f"/services/{id}/update?version={version}", spec, alice)

        (attachment,) = (await manager.get(f"/services/{id}"))["Spec"]["TaskTemplate"]["Networks"]
        assert attachment == {"Target": attachment["Target"], field: ["postgres"]}


async def test_admin_publishes_the_name_of_a_job_without_running_it_again(manager: Api, alice: dict[str, str]) -> None:
    await manager.post("/networks/create", {"Name": "open", "Driver": "overlay", "Labels": {"shoal.shared": ""}})
    job = {"networks": ["open"], "deploy": {"mode": "replicated-job"}}
    request = deploy_request(project(seed=job) | {"networks": {"open": {"external": True}}})
    await manager.post(f"{STACKS}/shop", request, alice)
    before = await manager.get("/services/shop_seed")

    await manager.post(f"{STACKS}/shop", request)
    after = await manager.get("/services/shop_seed")
    assert after["Spec"]["TaskTemplate"]["Networks"][0]["Aliases"] == ["seed"]
    assert after["JobStatus"] == before["JobStatus"]


async def test_user_hooks_are_dropped_when_admin_adds_privileges(manager: Api, alice: dict[str, str]) -> None:
    """Docker clients do not show hooks, so an admin who adds a bind mount with one would unknowingly expose it to the user's hooks."""
    hook = {"PostStart": [{"Command": ["id"]}]}
    bind = {"Mounts": [{"Type": "bind", "Source": "/etc", "Target": "/x"}]}
    docker = {"User-Agent": "Docker-Client/29"}

    async def has_hooks_after_update(id: str, **container: Any) -> bool:
        version = str((await manager.get(f"/services/{id}"))["Version"]["Index"])
        spec = stack_service_spec((await manager.get(f"/services/{id}"))["Spec"]["Name"], **container)
        status, response = await manager.call("POST", f"/services/{id}/update", spec, docker, version=version)
        assert status == 200, response
        return "PostStart" in (await manager.get(f"/services/{id}"))["Spec"]["TaskTemplate"]["ContainerSpec"]

    alice_service = (await manager.post("/services/create", stack_service_spec("shop_hers", **hook), alice))["ID"]
    admin_service = (await manager.post("/services/create", stack_service_spec("shop_admins", **hook)))["ID"]
    assert [await has_hooks_after_update(id, Args=["true"]) for id in (alice_service, admin_service)] == [True, True]
    assert [await has_hooks_after_update(id, **bind) for id in (alice_service, admin_service)] == [False, True]


async def test_network_in_use_error_hides_container_id_from_deploy_user(manager: Api, alice: dict[str, str]) -> None:
    """A standalone container belongs to no stack, because only an admin can use `docker run` on a node."""
    labels = {STACK_LABEL: "shop"}
    id = (await manager.post("/networks/create", {"Name": "shop_n", "Driver": "overlay", "Labels": labels}))["Id"]
    (node,) = manager.store.view().all(Node)
    guest = AttachedContainer(network_id=id, container_id="c0ffee" * 10)
    await manager.store.commit([PutObject(replace(node, attached_containers=[guest]))])
    for user_headers, named in ((None, True), (alice, False)):
        _, message = await manager.expect_error("DELETE", f"/networks/{id}", headers=user_headers)
        assert ("in use by" in message, "c0ffee" in message) == (True, named)


async def test_routes_are_limited_to_hostnames_allowed_by_admin(manager: Api, alice: dict[str, str]) -> None:
    user = User(id="alice", spec=UserSpec(name="alice", role="deploy", stacks=["shop"], web=["*.shop.example.com"]))
    await manager.store.commit([PutObject(user)])

    def spec_with_route(host: str, **more: Any) -> dict[str, Any]:
        return stack_service_spec() | {"Web": [{"Host": host, **more}]}

    for spec in (
        spec_with_route("bank.example.com"),
        spec_with_route("shop.example.com"),
        spec_with_route("www.shop.example.com", Also=["bank.example.com"]),
        stack_service_spec() | {"Labels": {STACK_LABEL: "shop", "shoal.web": "bank.example.com"}},
    ):
        status, text = await manager.expect_error("POST", "/services/create", spec, alice)
        assert (status, "an admin can allow it with `shoal user update alice --web" in text) == (403, True)
    for fields in ({"Raw": ["server x 127.0.0.1:2375"]}, {"Login": "http://127.0.0.1:2375/"}):
        assert (
            await manager.expect_error("POST", "/services/create", spec_with_route("a.shop.localhost", **fields), alice)
        )[0] == 403
    created = await manager.post("/services/create", spec_with_route("www.shop.example.com"), alice)
    service = await manager.get(f"/services/{created['ID']}")
    admin_spec = spec_with_route("bank.example.com")
    await manager.post(
        f"/services/{created['ID']}/update",
        admin_spec,
        {"User-Agent": "shoal"},
        version=str(service["Version"]["Index"]),
    )
    service = await manager.get(f"/services/{created['ID']}")
    scaled_spec = admin_spec | {"Mode": {"Replicated": {"Replicas": 2}}}
    await manager.post(
        f"/services/{created['ID']}/update", scaled_spec, alice, version=str(service["Version"]["Index"])
    )


@pytest.mark.parametrize("service", ["web", "added"])
@pytest.mark.parametrize("networks", [[], ["shared"]])
async def test_advice_for_an_unshared_network_in_use_works(
    manager: Api, alice: dict[str, str], service: str, networks: list[str]
) -> None:
    def request(key: str, image: str, names: list[str]) -> dict[str, Any]:
        settings = {"image": image, "networks": names, "x-shoal": {"web": f"{key}.shop.internal:80"}}
        return {"Project": {"services": {key: settings}, "networks": {name: {"external": True} for name in names}}}

    await manager.post("/networks/create", {"Name": "proxy", "Driver": "overlay"})
    await manager.post(f"{STACKS}/shop", request("web", "web:1", ["proxy"]))
    _, text = await manager.expect_error("POST", f"{STACKS}/shop", request(service, "web:2", ["proxy"]), alice)
    assert "remove it from the service" in text
    assert "`shoal network create --driver overlay --label shoal.shared= NAME`" in text

    await manager.post("/networks/create", {"Name": "shared", "Driver": "overlay", "Labels": {"shoal.shared": ""}})
    await manager.post(f"{STACKS}/shop", request(service, "web:2", networks), alice)
    assert f"{service}.shop.internal" in [route["Address"] for route in await manager.get("/shoal/v1/cluster/web")]
