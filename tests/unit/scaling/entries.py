"""Builds request bodies in which one list or map has a given number of valid entries."""

from collections.abc import Callable, Sequence
from typing import Any

from common.compose.names import COMPOSE_MODE_LABEL
from tests.unit.scaling.request_lists import Step


def ip(number: int) -> str:
    return f"172.16.{(number + 2) >> 8}.{(number + 2) & 255}"


def digest(number: int) -> str:
    return f"sha256:{number:064x}"


def subnet(number: int) -> str:
    return f"100.{64 + (number >> 8)}.{number & 255}.0/24"


def _device(number: int) -> dict[str, Any]:
    return {"Path": f"/dev/d{number}"}


def _file(kind: str) -> Callable[[int], Any]:
    return lambda n: {f"{kind}ID": f"{kind.lower()}{n}", f"{kind}Name": f"v{n}", "File": {"Name": f"{kind}{n}"}}


def _volume(number: int) -> dict[str, Any]:
    return {"Type": "volume", "Source": f"v{number}", "Target": f"/v{number}"}


# Returns the entry with a given number: an item of a list, or a (key, value) pair of a map. The keys are STRUCT.FIELD or FIELD.
# Lists and maps that accept any string need no row.
_ENTRIES: dict[str, Callable[[int], Any]] = {
    "env": lambda n: f"V{n}=x",
    "mounts": _volume,
    "Deployment.compose_projects": lambda n: {"NodeID": f"v{n}"},
    "CommandFiles.services": lambda n: (f"v{n}", ["web"]),
    "Deployment.unfetched_files": lambda n: (f"v{n}", ["file"]),
    "Deployment.other_projects": lambda n: (f"v{n}", ["web"]),
    "FoundComposeProject.containers": lambda n: {"ID": f"v{n}"},
    "FoundComposeProject.volumes": lambda n: {"Volume": f"v{n}"},
    "ComposeContainer.volumes": lambda n: {"Volume": f"v{n}"},
    "ComposeContainer.published_ports": lambda n: (f"{n}/tcp", n),
    "FoundComposeProject.networks": lambda n: {"Name": f"v{n}"},
    "FoundComposeProject.differences": lambda n: {"Text": f"v{n}"},
    "FoundComposeProject.host_references": lambda n: (f"/v{n}", ["x"]),
    "FoundComposeProject.outside_mounts": lambda n: (f"other{n}", [f"/v{n}"]),
    "ComposeImport.fenced_networks": lambda n: {"Name": f"v{n}"},
    "ComposeImport.containers": lambda n: {"ID": f"v{n}"},
    "ComposeImport.volumes": lambda n: {"Name": f"v{n}"},
    "VariablesUpdate.expressions": lambda n: (f"v{n}", {"Text": "$A", "References": {"A": f"v{n - 1}"}}),
    "ConnectRequest.env_files": lambda n: {"As": f"v{n}"},
    "VariableTemplate.sources": lambda n: {"Kind": "compose", "File": f"v{n}"},
    "SourceFile.digests": lambda n: (f"v{n}", "0"),
    "VariableTemplate.files": lambda n: {"Name": f"v{n}"},
    "CheckFilesRequest.files": lambda n: (f"content/{n}", ["text", 0o644, 1, "digest"]),
    "ulimits": lambda n: {"Name": "nofile", "Soft": n, "Hard": n},
    "devices": lambda n: {"PathOnHost": "/dev/null", "PathInContainer": f"/dev/d{n}", "CgroupPermissions": "r"},
    "device_requests": lambda n: {"Driver": "cdi", "DeviceIDs": [f"example.com/gpu=g{n}"]},
    "device_ids": lambda n: f"example.com/gpu=g{n}",
    "device_cgroup_rules": lambda n: f"c 1:{n} r",
    "blkio_weight_device": _device,
    "blkio_device_read_bps": _device,
    "blkio_device_write_bps": _device,
    "blkio_device_read_iops": _device,
    "blkio_device_write_iops": _device,
    "capabilities": lambda n: ["gpu"],
    "sysctls": lambda n: (f"net.v{n}", "1"),
    "post_start": lambda n: {"Command": ["true"]},
    "pre_stop": lambda n: {"Command": ["true"]},
    "platforms": lambda n: {"OS": "linux", "Architecture": f"v{n}"},
    "console_size": lambda n: n,
    "digests": digest,
    "TmpfsOptions.options": lambda n: ["exec"],
    "HealthConfig.test": lambda n: "CMD",
    "ContainerSpec.hosts": lambda n: f"{ip(n)} v{n}",
    "ContainerSpec.local_networks": lambda n: {"Target": f"v{n}"},
    "ContainerSpec.volumes_from": lambda n: f"container:v{n}",
    "ContainerSpec.secrets": _file("Secret"),
    "ContainerSpec.configs": _file("Config"),
    "Reservation.generic_resources": lambda n: {"DiscreteResourceSpec": {"Kind": f"v{n}", "Value": 1}},
    "constraints": lambda n: f"node.labels.v{n}!=x",
    "Placement.preferences": lambda n: {"Spread": {"SpreadDescriptor": f"node.labels.v{n}"}},
    "TaskSpec.networks": lambda n: {"Target": f"v{n}"},
    "ServiceSpec.networks": lambda n: {"Target": f"v{n}"},
    "EndpointSpec.ports": lambda n: {"TargetPort": 10_000 + n, "PublishedPort": 10_000 + n},
    "ServiceSpec.depends_on": lambda n: {"Service": f"v{n}"},
    "ServiceSpec.middleware_sources": lambda n: (f"v{n}", ["shop"]),
    "ServiceSpec.web": lambda n: {"Host": f"r{n}.example.com", "Port": 80},
    "WebRoute.redirect_from": lambda n: f"v{n}.example.com",
    "WebRoute.users": lambda n: f"v{n}:$2y$05${'a' * 53}",
    "WebRoute.allow": subnet,
    "WebRoute.deny": subnet,
    "WebRoute.cors_origins": lambda n: f"https://v{n}.example.com",
    "IPAM.config": lambda n: {"Subnet": subnet(n) if n else "172.17.0.0/16"},
    "IPAMPool.auxiliary_addresses": lambda n: (f"v{n}", ip(n).replace(".16.", ".17.", 1)),
    "CAConfig.external_cas": lambda n: {"Protocol": "cfssl", "URL": f"https://localhost/{n}"},
    "SwarmInitRequest.default_addr_pool": subnet,
    "DashboardDomainRequest.allow": subnet,
    "WebSettingsRequest.trusted": subnet,
    "WebSettingsRequest.trusted_headers": lambda n: f"X-Forwarded-V{n}",
    "CreateUserRequest.web": lambda n: f"v{n}.example.com",
    "UpdateUserRequest.web": lambda n: f"v{n}.example.com",
    "CredentialUseReport.digests": lambda n: (f"v{n}", []),
    "CredentialUseReport.digests[]": lambda n: "AAAA",
    "NetworkAttachRequest.addresses": ip,
    "ReferenceQuery.candidates": lambda n: {"name": f"v{n}"},
    "PutManifest.blobs": lambda n: {"digest": digest(n + 1), "size": 1},
    "EvictCachedImages.candidates": lambda n: {"digest": digest(n + 1), "size": 1},
    "PutManifest.children": lambda n: digest(n + 1),
    "Target.nodes": lambda n: {"node_id": "", "host": "node0"},
    "Target.keep": lambda n: (f"v{n}", {}),
    "Target.keep[]": lambda n: (f"v{n}", 1),
    "Deployment.project": lambda n: (f"x-v{n}" if n else "services", {}),
    "Deployment.project[]": lambda n: (f"v{n}", {"image": "busybox"}),
    "Deployment.project[][]": lambda n: (f"x-v{n}", "x"),
    "Deployment.images": lambda n: (f"v{n}", {"Digest": digest(n)}),
    "Deployment.image_volumes": lambda n: (f"v{n}", ["/data"]),
    "Deployment.build_inputs": lambda n: (f"v{n}", digest(n)),
    "BuildBases.images": lambda n: {"Name": f"v{n}", "ImageID": digest(n)},
    "Deployment.contents": lambda n: (f"configs.v{n}", "AAAA"),
    "Deployment.credentials": lambda n: (f"v{n}", ""),
    "Deployment.templates": lambda n: (f"services.v{n}", {}),
    "Deployment.resolved_tags": lambda n: (f"v{n}", "2026-01-01T00:00:00Z"),
    "VariableTemplate.env_files": lambda n: {},
    "Deployment.checked_paths": lambda n: (f"v{n}", True),
    "Deployment.own_tags": lambda n: f"v{n}",
    "Deployment.recreate": lambda n: "v0",
    "Deployment.checked_revisions": lambda n: "",
    "Deployment.only": lambda n: "v0",
    "Deployment.legacy_services": lambda n: (f"v{n}", {"image": "busybox"}),
    "Deployment.legacy_services[]": lambda n: (f"x-v{n}", "x"),
    "exposed_ports": lambda n: (f"{n + 1}/tcp", {}),
    "ContainerCreateRequest.volumes": lambda n: (f"/v{n}", {}),
    "ContainerConfig.volumes": lambda n: (f"/v{n}", {}),
    "HostConfig.binds": lambda n: f"v{n}:/v{n}",
    "HostConfig.port_bindings": lambda n: (f"{n + 1}/tcp", [{}]),
    "HostConfig.port_bindings[]": lambda n: {"HostPort": str(n + 1)},
    "HostConfig.cap_add": lambda n: "CHOWN",
    "HostConfig.cap_drop": lambda n: "CHOWN",
    "HostConfig.dns": ip,
    "HostConfig.extra_hosts": lambda n: f"v{n}:{ip(n)}",
    "HostConfig.security_opt": lambda n: "no-new-privileges",
    "HostConfig.tmpfs": lambda n: (f"/v{n}", ""),
    "HostConfig.masked_paths": lambda n: f"/v{n}",
    "HostConfig.readonly_paths": lambda n: f"/v{n}",
    "NetworkingConfig.endpoints_config": lambda n: (f"v{n}", {}),
}
# Settings that the enclosing object needs before it accepts a field.
_PRECONDITIONS: dict[str, dict[str, Any]] = {
    "Mount.tmpfs_options": {"Type": "tmpfs", "Source": ""},
    "ServiceSpec.task_template": {"Labels": {COMPOSE_MODE_LABEL: "true"}},  # pins the volumes
}


def build_body(path: Sequence[Step], count: int, base: Any = None) -> Any:
    """Return `base` with `count` entries in the list or map at `path`. The lists and maps around it get one entry."""
    step, *rest = path
    if step.key:
        fields = (base or {}) | _PRECONDITIONS.get(step.name, {})
        return fields | {step.key: build_body(rest, count, fields.get(step.key))}
    default = (lambda n: (f"v{n}", "x")) if step.is_map else "v{}".format
    entry = _ENTRIES.get(step.name) or _ENTRIES.get(step.name.partition(".")[2], default)
    if not step.is_map:
        return [build_body(rest, count, entry(0))] if rest else [*map(entry, range(count))]
    if not rest:
        return dict(map(entry, range(count))) | (base or {})
    key, value = entry(0)
    return {key: build_body(rest, count, (base or {}).get(key, value))}
