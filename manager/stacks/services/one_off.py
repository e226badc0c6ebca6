"""Derives the temporary job that runs a one-off command from a service of a compose project."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, IMAGE_LABEL, RETAINS_DATA_LABEL, STACK_LABEL
from common.compose.service_names import MAX_SERVICE_NAME_LENGTH, SERVICE_KEY_LABEL, compose_service_key
from common.model import ContainerSpec, EndpointSpec, ServiceSpec
from common.model.service import NetworkAttachmentConfig, ReplicatedJob, ServiceMode, TaskRestartPolicy
from common.model.shared import HealthConfig
from common.one_off import ATTACHED, DETACHED, ONE_OFF_LABEL

_INHERITED_LABELS = (STACK_LABEL, COMPOSE_MODE_LABEL, RETAINS_DATA_LABEL, IMAGE_LABEL)  # the others may define routes


class OneOffOptions(NamedTuple):
    """Holds the options of one run. `id` makes the job's name unique."""

    id: str
    detach: bool = False
    use_aliases: bool = False
    container_name: str = ""


def derive_one_off_spec(spec: ServiceSpec, options: OneOffOptions) -> ServiceSpec:
    """Return a job that runs the service's container once, and receives none of the service's traffic or fixed addresses."""
    marker, suffix = {ONE_OFF_LABEL: DETACHED if options.detach else ATTACHED}, f"-run-{options.id}"
    template = spec.task_template
    container = template.container_spec or ContainerSpec()
    container = replace(
        container,
        labels=container.labels | marker,
        healthcheck=HealthConfig(test=["NONE"]),
        container_name=options.container_name,
        post_start=[],
        pre_stop=[],
    )
    aliases = options.use_aliases
    networks = [
        NetworkAttachmentConfig(
            target=n.target,
            aliases=n.aliases if aliases else [],
            stack_aliases=n.stack_aliases if aliases else [],
            driver_opts=n.driver_opts,
            gw_priority=n.gw_priority,
        )
        for n in template.networks
    ]
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else []
    labels = {key: value for key, value in spec.labels.items() if key in _INHERITED_LABELS}
    labels[SERVICE_KEY_LABEL] = compose_service_key(spec.name, spec.labels)
    return ServiceSpec(
        name=spec.name[: MAX_SERVICE_NAME_LENGTH - len(suffix)] + suffix,
        labels=labels | marker,
        task_template=replace(
            template, container_spec=container, networks=networks, restart_policy=TaskRestartPolicy(condition="none")
        ),
        mode=ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1)),
        endpoint_spec=spec.endpoint_spec if ports else EndpointSpec(mode="dnsrr"),
        depends_on=[replace(dependency, restart=False) for dependency in spec.depends_on],
    )
