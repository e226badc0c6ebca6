"""Builds and deploys the specs of `shoal up` services in a simulation."""

from typing import Any

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import (
    ContainerSpec,
    EndpointSpec,
    PortConfig,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from common.model.service import Placement, Replicated
from common.model.shared import Mount
from tests.simulation.cluster import Simulation

LOOPBACK = PortConfig(target_port=80, published_port=3000, publish_mode="host", host_ip="127.0.0.1")


def bind(path: str, *, read_only: bool = False) -> Mount:
    return Mount(type="bind", source=path, target=f"/mnt{path}", read_only=read_only)


def service(
    *mounts: Mount, name: str = "db", count: int = 1, port: PortConfig | None = None, **placement: Any
) -> ServiceSpec:
    container = ContainerSpec(image="db:1", mounts=[*mounts])
    return ServiceSpec(
        name=name,
        labels={COMPOSE_MODE_LABEL: ""},
        task_template=TaskSpec(container_spec=container, placement=Placement(**placement)),
        mode=ServiceMode(replicated=Replicated(replicas=count)),
        endpoint_spec=EndpointSpec(ports=[port]) if port else None,
    )


def with_container(spec: ServiceSpec, **changes: Any) -> ServiceSpec:
    assert spec.task_template.container_spec
    container = replace(spec.task_template.container_spec, **changes)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def deploy(cluster: Simulation, *specs: ServiceSpec) -> None:
    for spec in specs:
        cluster.create(spec.name, spec)
    cluster.work()
