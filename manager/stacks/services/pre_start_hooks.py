"""Keeps the upgrade from rerunning a `pre_start` hook that 0.8.0 has deployed.

That release gave a hook's job only a few of its service's settings, and any change of a job reruns it. The job therefore keeps its
own values for the other settings until a deploy runs it for another reason. Revisions record the whole definition meanwhile.
"""

from __future__ import annotations

from msgspec.structs import replace

from common.compose.names import HOOK_INHERITS_LABEL
from common.model import ContainerSpec, Service, ServiceSpec
from common.model.service import Placement
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.state.tasks.slots import current_job_iteration


def is_job_rerun(plan: ObjectDeployPlan, existing: Service) -> bool:
    planned = (change.object for change in plan.changes if isinstance(change.object, Service))
    return current_job_iteration(next(planned, existing)) != current_job_iteration(existing)


def without_inheritance(declared: ServiceSpec, live: ServiceSpec) -> ServiceSpec:
    """Return the declared spec with the live job's values for the settings that 0.8.0 did not pass on.

    Any spec other than that of such a job is returned as it is.
    """
    if HOOK_INHERITS_LABEL not in declared.labels or HOOK_INHERITS_LABEL in live.labels:
        return declared

    template = declared.task_template
    live_template = live.task_template
    placement = template.placement
    if placement and not (live_template.placement or Placement()).platforms:
        placement = replace(placement, platforms=[])

    container = _without_inherited_settings(
        template.container_spec or ContainerSpec(), live_template.container_spec or ContainerSpec()
    )
    template = replace(
        template,
        container_spec=container,
        placement=None if placement == Placement() else placement,
        networks=[replace(network, driver_opts={}, gw_priority=0) for network in template.networks],
        resources=live_template.resources,
        log_driver=live_template.log_driver,
    )
    return replace(declared, labels=live.labels, task_template=template)


def _without_inherited_settings(declared: ContainerSpec, live: ContainerSpec) -> ContainerSpec:
    """A change of the hook's own keys shows in the value of its fingerprint label."""
    live_targets = {mount.target for mount in live.mounts}
    return replace(
        live,
        image=declared.image,
        labels={name: declared.labels.get(name, value) for name, value in live.labels.items()},
        env=declared.env,
        dir=declared.dir,
        user=declared.user if live.user else "",  # only a hook with the service's image had these two
        pull_policy=declared.pull_policy if live.pull_policy else "",
        mounts=[mount for mount in declared.mounts if mount.type != "tmpfs" or mount.target in live_targets],
        volumes_from=declared.volumes_from,
        secrets=declared.secrets,
        configs=declared.configs,
        network_mode=declared.network_mode,
        local_networks=declared.local_networks,
        links=declared.links,
        hosts=declared.hosts,
        dns_config=declared.dns_config,
    )
