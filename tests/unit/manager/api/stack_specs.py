"""Builds the specs of services that belong to a stack."""

from typing import Any

from common.compose.names import STACK_LABEL


def stack_service_spec(
    name: str = "shop_web", stack: str = "shop", task: dict[str, Any] | None = None, **container: Any
) -> dict[str, Any]:
    template = {"ContainerSpec": {"Image": "busybox", **container}, **(task or {})}
    return {"Name": name, "Labels": {STACK_LABEL: stack} if stack else {}, "TaskTemplate": template}
