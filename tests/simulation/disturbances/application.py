"""Defines the application: a site, a replicated store and two long jobs. A deploy also runs a short job, such as a migration.

A project also has a sole writer of shared storage, and a sidecar group.

Each service or group is a stack of its own, so that the failure of one does not mask a wrong status of another.
"""

from hashlib import sha256

from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.model import ContainerSpec, ServiceMode, ServiceSpec, TaskSpec
from common.model.service import Replicated, ReplicatedJob, Schedule, TaskRestartPolicy
from common.model.shared import Driver, Mount, VolumeOptions

SITE = "site"
JOB = "job"  # has retries, so it may start again elsewhere if it loses its node
REPORT = "report"  # is scheduled and has no retries, so none of its runs may start twice
STORE = "store"
MIGRATION = "migration"
WRITER = "writer"  # of shared storage
OWNER = "group_owner"
SIDECAR = "group_sidecar"  # starts as slowly as the site
GROUP = (OWNER, SIDECAR)
EXCLUSIVE = (WRITER, MIGRATION)
LONG_JOBS = (JOB, REPORT)
SERVICES = (SITE, STORE, *LONG_JOBS, MIGRATION, WRITER, "group")
VOLUME = "data"
VOLUMES = (VOLUME, "log")  # the store writes each number to the first one, or to both
NEVER_DUE = Schedule(cron="0 0 1 7 *")  # the tester starts the runs


def image_name(repository: str, version: int) -> str:
    digest = sha256(f"{repository}:{version}".encode()).hexdigest()
    return f"registry.test/{repository}@sha256:{digest}"


class Application:
    """Builds the specs of `shoal up` if `is_project` is set, and otherwise those of Swarm's commands."""

    def __init__(self, site_replicas: int, site_start_time: float, *, is_project: bool, volume_count: int) -> None:
        self.volume_names = VOLUMES[:volume_count]
        self.site_replicas = site_replicas
        self.version = 1
        self.extras = (WRITER, *GROUP) if is_project else ()
        self.migration_time = 0.0  # seconds
        self._site_start_time = site_start_time
        self._labels = {COMPOSE_MODE_LABEL: ""} if is_project else {}

    @property
    def site_image(self) -> str:
        return image_name(SITE, self.version)

    @property
    def env(self) -> list[str]:
        return [f"VERSION={self.version}"]

    def start_time(self, service_id: str) -> float:
        """Return the seconds from the start of the service's process until it is healthy."""
        return self._site_start_time if service_id in (SITE, SIDECAR) else 0.0

    def site(self) -> ServiceSpec:
        mode = ServiceMode(replicated=Replicated(replicas=self.site_replicas))
        return self._build_spec(SITE, ContainerSpec(image=self.site_image), mode, "any")

    def store(self) -> ServiceSpec:
        options = VolumeOptions(labels={"shoal.copies": "1"})
        mounts = [
            Mount(type="volume", source=name, target=f"/{name}", volume_options=options) for name in self.volume_names
        ]
        container = ContainerSpec(image=image_name(STORE, 1), mounts=mounts)
        return self._build_spec(STORE, container, ServiceMode(replicated=Replicated(replicas=1)), "any")

    def extra(self, name: str) -> ServiceSpec:
        container = ContainerSpec(image=image_name(name, 1), env=self.env)
        if name == WRITER:
            options = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs", "device": ":/files"}))
            mount = Mount(type="volume", source="files", target="/files", volume_options=options)
            container = replace(container, mounts=[mount])
        if name == SIDECAR:
            container = replace(container, network_mode=f"service:{OWNER}")
        return self._build_spec(name, container, ServiceMode(replicated=Replicated(replicas=1)), "any")

    def job(self, name: str) -> ServiceSpec:
        container = ContainerSpec(image=image_name(name, 1), env=self.env)
        restart = "on-failure" if name == JOB else "none"
        spec = self._build_spec(name, container, ServiceMode(replicated_job=ReplicatedJob()), restart)
        return replace(spec, schedule=NEVER_DUE) if name == REPORT else spec

    def _build_spec(self, name: str, container: ContainerSpec, mode: ServiceMode, restart: str) -> ServiceSpec:
        policy = TaskRestartPolicy(condition=restart)
        template = TaskSpec(container_spec=container, runtime="container", restart_policy=policy)
        labels = {**self._labels, STACK_LABEL: name.partition("_")[0]}
        return ServiceSpec(name=name, labels=labels, task_template=template, mode=mode)
