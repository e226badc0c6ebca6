"""Tests that Shoal's extensions to service specs are declared, and are encoded only if they are set."""

import msgspec
import pytest
from msgspec.structs import fields

from common.model import (
    ContainerSpec,
    PortConfig,
    ServiceSpec,
)
from common.model.extensions import (
    EXTENSION_FIELDS,
)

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


@pytest.mark.parametrize("plain", [ContainerSpec(image="x"), PortConfig(target_port=80)])
def test_spec_without_extensions_encodes_no_extra_fields(plain: ContainerSpec | PortConfig) -> None:
    assert len(msgspec.json.decode(msgspec.json.encode(plain))) == 1


def test_every_service_field_is_dockers_or_a_declared_extension() -> None:
    """Docker clients send back all of Docker's fields and none of Shoal's, so each field must be classified."""
    extensions = {
        kind.__name__: {field.encode_name for field in fields(kind) if field.name in EXTENSION_FIELDS[kind]}
        for kind in EXTENSION_FIELDS
    }
    schemas = msgspec.json.schema(ServiceSpec)["$defs"]
    for name, *docker_fields in map(str.split, DOCKER_FIELDS.split("|")):
        assert schemas[name]["properties"].keys() - extensions.get(name, set()) == {*docker_fields}, name
