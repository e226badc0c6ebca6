"""Tests that tasks using Shoal's spec extensions are not scheduled on older nodes, which would ignore them."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import fields

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import (
    ContainerSpec,
    Node,
    NodeDescription,
    NodeStatus,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
)
from common.model.feature_gates import (
    CONTAINER_EXTENSIONS,
    DOCKER_SOCKET,
    EXTENSION_FIELDS,
    LITERAL_BRACES,
    SUPPORTED_FEATURES,
    required_features,
)
from common.model.service import NetworkAttachmentConfig
from common.model.shared import Mount
from manager.scheduling.scheduler.filters import NodeFilterPipeline, node_filters_for_task
from manager.scheduling.scheduler.usage import NodeLoad

DOCKER_FIELDS = """
ServiceSpec Name Labels TaskTemplate Mode UpdateConfig RollbackConfig Networks EndpointSpec | TaskSpec PluginSpec ContainerSpec
NetworkAttachmentSpec Resources RestartPolicy Placement ForceUpdate Runtime Networks LogDriver | ContainerSpec Image Labels Command Args
Hostname Env Dir User Groups Privileges TTY OpenStdin ReadOnly Mounts StopSignal StopGracePeriod Healthcheck Hosts DNSConfig Secrets
OomScoreAdj Configs Isolation Init Sysctls CapabilityAdd CapabilityDrop Ulimits | Privileges CredentialSpec SELinuxContext Seccomp
AppArmor NoNewPrivileges | CredentialSpec Config File Registry | SELinuxContext Disable User Role Type Level | SeccompOptions Mode Profile
| AppArmorOptions Mode | Mount Type Source Target ReadOnly Consistency BindOptions VolumeOptions TmpfsOptions ImageOptions ClusterOptions
| BindOptions Propagation NonRecursive CreateMountpoint ReadOnlyNonRecursive ReadOnlyForceRecursive | VolumeOptions NoCopy Labels
DriverConfig Subpath | Driver Name Options | TmpfsOptions SizeBytes Mode Options | ImageOptions Subpath | HealthConfig Test Interval
Timeout Retries StartPeriod StartInterval | DNSConfig Nameservers Search Options | SecretReference File SecretID SecretName | FileTarget
Name UID GID Mode | ConfigReference File Runtime ConfigID ConfigName | Ulimit Name Soft Hard | NetworkAttachmentSpec ContainerID |
ResourceRequirements Limits Reservations SwapBytes MemorySwappiness | Limit NanoCPUs MemoryBytes Pids | Reservation NanoCPUs MemoryBytes
GenericResources | GenericResource NamedResourceSpec DiscreteResourceSpec | NamedGenericResource Kind Value | DiscreteGenericResource Kind
Value | TaskRestartPolicy Condition Delay MaxAttempts Window | Placement Constraints Preferences MaxReplicas Platforms |
PlacementPreference Spread | SpreadOver SpreadDescriptor | Platform Architecture OS | NetworkAttachmentConfig Target Aliases DriverOpts |
ServiceMode Replicated Global ReplicatedJob GlobalJob | Replicated Replicas | ReplicatedJob MaxConcurrent TotalCompletions | UpdateConfig
Parallelism Delay FailureAction Monitor MaxFailureRatio Order | EndpointSpec Mode Ports | PortConfig Name Protocol TargetPort
PublishedPort PublishMode
"""  # the Engine API's fields for each type in a service spec


def load(*, fields: list[str]) -> NodeLoad:
    return NodeLoad(Node(id="n", description=NodeDescription(features=fields), status=NodeStatus(state="ready")))


def rejection_reason(node: NodeLoad, ports: tuple[PortConfig, ...] = (), **fields: Any) -> str:
    """Return the reason that the node is unsuitable, or "" if it is suitable."""
    spec = TaskSpec(container_spec=ContainerSpec(image="x", **fields))
    pipeline = NodeFilterPipeline(node_filters_for_task(Task(id="t", endpoint_ports=ports), spec), ())
    return "" if pipeline.fits(node) else pipeline.rejection_reason


def test_task_needs_a_node_that_supports_its_fields() -> None:
    older, current = load(fields=[]), load(fields=SUPPORTED_FEATURES)
    assert rejection_reason(older) == rejection_reason(current, privileged=True, runtime="runc") == ""
    assert rejection_reason(older, privileged=True, runtime="runc") == (
        "no suitable node (1 node with an older release that does not support privileged, runtime)"
    )


@pytest.mark.parametrize(
    ("settings", "feature"),
    [
        ({"env": ["A={{.Task.Slot}}", "B={{ .Name }}"]}, LITERAL_BRACES),
        ({"mounts": [Mount(type="bind", source="/var/run/docker.sock", target="/s")]}, DOCKER_SOCKET),
        ({"env": ["A={{.Task.Slot}}", "B={{"]}, ""),
    ],
)
def test_compose_semantics_need_a_node_that_has_them(settings: dict[str, Any], feature: str) -> None:
    spec = TaskSpec(container_spec=ContainerSpec(image="x", **settings))
    older = load(fields=[name for name in SUPPORTED_FEATURES if name != feature])

    def fits(node: NodeLoad, labels: dict[str, str]) -> bool:
        filters = node_filters_for_task(Task(id="t"), spec, Service(id="s", spec=ServiceSpec(labels=labels)))
        return NodeFilterPipeline(filters, ()).fits(node)

    assert fits(older, {COMPOSE_MODE_LABEL: "true"}) == (not feature)
    assert fits(older, {})
    assert fits(load(fields=SUPPORTED_FEATURES), {COMPOSE_MODE_LABEL: "true"})


def test_port_with_host_ip_needs_a_node_that_supports_it() -> None:
    port = PortConfig(target_port=80, published_port=8080, publish_mode="host", host_ip="127.0.0.1")
    assert rejection_reason(load(fields=list(CONTAINER_EXTENSIONS)), (port,)).endswith("does not support port.host_ip)")
    assert rejection_reason(load(fields=SUPPORTED_FEATURES), (port,)) == ""


def test_custom_mac_address_is_a_required_node_feature() -> None:
    spec = TaskSpec(networks=[NetworkAttachmentConfig(target="n", mac_address="02:00:00:00:00:01")])
    assert required_features(spec) == {"network.mac_address"} <= {*SUPPORTED_FEATURES}


@pytest.mark.parametrize("plain", [ContainerSpec(image="x"), PortConfig(target_port=80)])
def test_spec_without_extensions_encodes_no_extra_fields(plain: ContainerSpec | PortConfig) -> None:
    assert len(msgspec.json.decode(msgspec.json.encode(plain))) == 1
    assert required_features(TaskSpec(container_spec=ContainerSpec(image="x", user="1", ulimits=[]))) == set()


def test_every_service_field_is_dockers_or_a_declared_extension() -> None:
    """Docker clients send back all of Docker's fields and none of Shoal's, so each field must be classified."""
    extensions = {
        kind.__name__: {field.encode_name for field in fields(kind) if field.name in EXTENSION_FIELDS[kind]}
        for kind in EXTENSION_FIELDS
    }
    schemas = msgspec.json.schema(ServiceSpec)["$defs"]
    for name, *docker_fields in map(str.split, DOCKER_FIELDS.split("|")):
        assert schemas[name]["properties"].keys() - extensions.get(name, set()) == {*docker_fields}, name
