"""Builds and sends the stack and service requests that the tests of the manager's API share."""

import base64
from typing import Any

from common.auth import caller
from common.auth.caller import FORWARDED_HEADER, Caller
from tests.unit.manager.api.api import Api

STACKS = "/shoal/v1/cluster/stacks"
DIGEST = "sha256:" + "a" * 64
Json = dict[str, Any]
JOB: Json = {"Mode": {"ReplicatedJob": {}}}
ALICE = Caller("alice", "deploy", ("shop",))
BOB = Caller("bob", "deploy", ("blog",))
VERSIONS = ("1.24", "1.52")  # oldest and newest Engine API versions


def project(**services: Any) -> dict[str, Any]:
    return {"services": {name: {"image": "busybox", **service} for name, service in services.items()}}


def deploy_request(project: dict[str, Any], **contents: bytes) -> dict[str, Any]:
    """Return a deploy request. Each keyword is SECTION_NAME, such as `secrets_key`, and gives that file's content."""
    packed = {name.replace("_", ".", 1): base64.b64encode(data).decode() for name, data in contents.items()}
    return {"Project": project, "Contents": packed, "By": "me@laptop"}


def shop_request(password: bytes = b"one", **web: Any) -> dict[str, Any]:
    compose = project(web={"secrets": ["key"], "configs": ["conf"], "networks": ["front"], **web}, db={})
    compose |= {"networks": {"front": {}}, "secrets": {"key": {}}, "configs": {"conf": {}}}
    return deploy_request(compose, secrets_key=password, configs_conf=b"conf")


async def deploy_stack(
    manager: Api, wanted: dict[str, Any], name: str = "shop", **query: str
) -> dict[str, dict[str, Any]]:
    """Deploy a stack and return the plan's steps, keyed by compose path, or by "KIND NAME" if not in the file."""
    plan = await manager.post(f"{STACKS}/{name}", wanted, **query)
    return {step.get("Key") or f"{step['Kind']} {step['Name']}": step for step in plan["Steps"]}


def make_service_spec(name: str = "web", **more: Any) -> Json:
    return {"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}, **more}


async def create_and_settle(manager: Api, **more: Any) -> str:
    response = await manager.post("/services/create", make_service_spec(**more))
    await manager.settle()
    return str(response["ID"])


async def current_service_version(manager: Api, id: str) -> str:
    return str((await manager.get(f"/services/{id}"))["Version"]["Index"])


def forwarded_headers(user: Caller, version: str = VERSIONS[-1]) -> dict[str, str]:
    """Return the headers that a node adds when it forwards a user's request."""
    caller.set_caller(user)
    identity_headers = caller.caller_headers() | {FORWARDED_HEADER: version, "User-Agent": "shoal"}
    caller.set_caller(caller.DAEMON)
    return identity_headers
