"""Lists how responses differ between Engine API versions, by endpoint."""

from __future__ import annotations

from typing import Any

from worker.api.versions.rules import (
    ApiVersionRule,
    FieldDefaultsBeforeVersion,
    FieldsAddedInVersion,
    FieldsRemovedInVersion,
    TransformBeforeVersion,
)
from worker.engine.views.formatting import ZERO_TIME

_EMPTY_IMAGE_CONFIG = {
    "Cmd": None, "Entrypoint": None, "Env": None, "Labels": None, "OnBuild": None, "User": "", "Volumes": None, "WorkingDir": "",
}  # fmt: skip
_EMPTY_CONTAINER_CONFIG = _EMPTY_IMAGE_CONFIG | {
    "AttachStderr": False, "AttachStdin": False, "AttachStdout": False, "Domainname": "", "Hostname": "", "Image": "",
    "OpenStdin": False, "StdinOnce": False, "Tty": False,
}  # fmt: skip
_LEGACY_BRIDGE_FIELDS = (
    "Bridge", "EndpointID", "Gateway", "GlobalIPv6Address", "GlobalIPv6PrefixLen", "HairpinMode", "IPAddress", "IPPrefixLen",
    "IPv6Gateway", "LinkLocalIPv6Address", "LinkLocalIPv6PrefixLen", "MacAddress", "SecondaryIPAddresses", "SecondaryIPv6Addresses",
)  # fmt: skip


def _add_short_aliases(container: dict[str, Any]) -> None:
    """Add the short id and hostname to the network aliases of a container that has been started."""
    if container["State"]["StartedAt"] == ZERO_TIME:
        return
    names = [container["Id"][:12], container["Config"]["Hostname"]]
    for network, endpoint in container["NetworkSettings"]["Networks"].items():
        if network not in ("bridge", "host", "none"):
            endpoint["Aliases"] = list(dict.fromkeys([*(endpoint["Aliases"] or ()), *names]))


def _use_security_option_names(info: dict[str, Any]) -> None:
    options = (dict(part.partition("=")[::2] for part in text.split(",")) for text in info["SecurityOptions"])
    info["SecurityOptions"] = [option["name"] for option in options]


def _add_expected_commit(commit: dict[str, Any]) -> None:
    commit["Expected"] = commit["ID"]


def _clear_container_count(image: dict[str, Any]) -> None:
    image["Containers"] = -1


def _add_none_placeholders(image: dict[str, Any]) -> None:
    if not image["RepoTags"] and not image["RepoDigests"]:
        image |= {"RepoTags": ["<none>:<none>"], "RepoDigests": ["<none>@<none>"]}


RESPONSE_RULES: dict[str, tuple[ApiVersionRule, ...]] = {
    "GET /containers/json": (
        FieldsAddedInVersion((1, 46), ("*.HostConfig.Annotations",)),
        FieldsAddedInVersion((1, 52), ("*.Health",)),
    ),
    "GET /containers/{id}/json": (
        TransformBeforeVersion((1, 45), "", _add_short_aliases),
        FieldsRemovedInVersion((1, 42), ("HostConfig.KernelMemory", "HostConfig.KernelMemoryTCP")),
        FieldsRemovedInVersion(
            (1, 52), ("Config.MacAddress", *(f"NetworkSettings.{name}" for name in _LEGACY_BRIDGE_FIELDS))
        ),
        FieldDefaultsBeforeVersion((1, 52), "Config", {"OnBuild": None}),
        FieldsAddedInVersion((1, 52), ("Storage",)),
        FieldsAddedInVersion((1, 56), ("HostConfig.Umask",)),
    ),
    "GET /images/json": (
        TransformBeforeVersion((1, 43), "*", _add_none_placeholders),
        FieldsRemovedInVersion((1, 44), ("*.VirtualSize",)),
        FieldsAddedInVersion((1, 48), ("*.Descriptor",)),
        TransformBeforeVersion((1, 51), "*", _clear_container_count),
    ),
    "GET /images/{name:.+}/json": (
        FieldsRemovedInVersion((1, 44), ("VirtualSize",)),
        FieldDefaultsBeforeVersion((1, 44), "", {"Created": ZERO_TIME}),
        FieldsRemovedInVersion((1, 45), ("Container", "ContainerConfig")),
        FieldDefaultsBeforeVersion((1, 45), "", {"Container": "", "ContainerConfig": _EMPTY_CONTAINER_CONFIG}),
        FieldsAddedInVersion((1, 48), ("Descriptor",)),
        FieldDefaultsBeforeVersion((1, 50), "Config", _EMPTY_CONTAINER_CONFIG),
        FieldDefaultsBeforeVersion((1, 52), "Config", _EMPTY_IMAGE_CONFIG),
        FieldDefaultsBeforeVersion((1, 52), "", {"Parent": "", "Comment": "", "DockerVersion": "", "Author": ""}),
        FieldsAddedInVersion((1, 53), ("Identity",)),
    ),
    "GET /info": (
        TransformBeforeVersion((1, 25), "", _use_security_option_names),
        FieldDefaultsBeforeVersion((1, 42), "", {"KernelMemory": False}),
        FieldsAddedInVersion((1, 44), ("Runtimes.*.status",)),
        FieldsAddedInVersion((1, 46), ("Containerd",)),
        FieldDefaultsBeforeVersion(
            (1, 49),
            "RegistryConfig",
            {"AllowNondistributableArtifactsCIDRs": None, "AllowNondistributableArtifactsHostnames": None},
        ),
        FieldsAddedInVersion((1, 49), ("FirewallBackend",)),
        TransformBeforeVersion((1, 49), "ContainerdCommit", _add_expected_commit),
        TransformBeforeVersion((1, 49), "RuncCommit", _add_expected_commit),
        TransformBeforeVersion((1, 49), "InitCommit", _add_expected_commit),
        FieldsAddedInVersion((1, 50), ("DiscoveredDevices",)),
        FieldDefaultsBeforeVersion((1, 50), "", {"BridgeNfIptables": False, "BridgeNfIp6tables": False}),
        FieldsRemovedInVersion((1, 52), ("KernelMemoryTCP",)),
    ),
    "GET /events": (FieldsRemovedInVersion((1, 52), ("*.status", "*.id", "*.from")),),  # of a batch
    "GET /networks/{id}": (FieldsAddedInVersion((1, 52), ("Status",)),),
    "GET /system/df": (
        FieldDefaultsBeforeVersion((1, 42), "", {"BuilderSize": 0}),
        FieldsAddedInVersion((1, 42), ("BuildCache.*.Parents",)),
        FieldsRemovedInVersion((1, 44), ("Images.*.VirtualSize",)),
        FieldsAddedInVersion((1, 48), ("Images.*.Descriptor",)),
        FieldsAddedInVersion(
            (1, 52), ("ImageUsage", "ContainerUsage", "VolumeUsage", "BuildCacheUsage", "Containers.*.Health")
        ),
    ),
}
