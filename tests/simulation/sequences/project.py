"""Defines the compose project under test, and the containers that a fresh deploy of it must run."""

import json
from collections import Counter
from dataclasses import dataclass, replace
from typing import NamedTuple

STACKS = ("shop", "blog")
ROLES = ("db", "migrate", "web", "worker", "proxy")
REPOSITORY = "localhost:5000/app"
PATH_VOLUME = "path.site"  # holds ./site, whose only file names the release
READ_ONLY_PATH = "/usr/share"  # every node has it, so it must never keep a task from moving
DIRECT_UPDATE = "DIRECT"  # the variable that `service update` adds
IMAGE_COUNT = 3
READY_TIMEOUT = 30  # seconds


class Container(NamedTuple):
    """Describes what a container sees. `schema` is "pending" in a release whose migration fails."""

    stack: str
    role: str
    name: str
    release: str
    fault: str
    schema: str
    volume: str
    image: str
    secret: str
    config: str

    @property
    def is_broken(self) -> bool:
        return self.fault not in ("", "slow")


ENVIRONMENT_FIELDS = Container._fields[:-3]


def parse_environment(environment: list[str]) -> Container:
    """Return the container with this environment, without its image, secret and config."""
    value = next(entry for entry in environment if entry.startswith("APP="))
    return Container(*value.removeprefix("APP=").split("|"), image="", secret="", config="")


@dataclass(frozen=True)
class Project:
    """The step `edit FIELD VALUE` sets a field. A service named "none" is not in the file."""

    stack: str
    release: str = "1"  # the image and environment of web, worker and migrate
    env: str = "1"  # of web only
    dbenv: str = "1"
    secret: str = "1"
    config: str = "1"
    web: str = "web"
    worker: str = "worker"
    migrate: str = "migrate"
    db: str = "db"
    proxy: str = "none"  # takes over the route and the port, which makes the site a backend; requires virtual time
    replicas: str = "1"
    declares_replicas: str = "yes"  # otherwise, `replicas` is the count that deploys must keep
    canary: str = "no"
    rollout: str = "none"  # the site's `update_config` without a canary: only a "delay", "safe" or "pause"
    copies: str = "0"
    port: str = "none"
    route: str = "www"
    volume: str = "data"
    uploads: str = "none"  # a volume of "web", one "shared" with the worker, or a project "path" of all but db
    storage: str = "none"  # of the worker: a "host" or "readonly" path, an "anonymous" volume, or the "database" volume
    health: str = "yes"  # whether the site has a health check
    job: str = "no"  # whether the migration is a Swarm job
    build: str = "no"  # whether all images but that of db are built, which requires virtual time
    slow_stops: str = "no"  # whether web has long requests and the worker long jobs, which requires virtual time
    network: str = "default"
    depends: str = "yes"
    fault: str = "none"  # ROLE-crash, ROLE-unhealthy (it listens), ROLE-hang (it does not) or ROLE-slow

    def edit(self, field: str, value: str) -> "Project":
        if value == "next":
            value = str(int(getattr(self, field)) + 1)
        return replace(self, **{field: value})

    @property
    def names(self) -> dict[str, str]:
        """The name of each role's service."""
        return {role: getattr(self, role) for role in ROLES if getattr(self, role) != "none"}

    @property
    def declared_replicas(self) -> str:
        return self.replicas if self.declares_replicas == "yes" else "1"

    @property
    def is_good(self) -> bool:
        return not any(self.container(role).is_broken for role in self.names)

    @property
    def is_guarded(self) -> bool:
        """Whether a failed update of the site is rolled back."""
        return self.canary == "yes" or self.rollout != "pause"

    @property
    def hostnames(self) -> dict[str, str]:
        return {route: f"{route}.{self.stack}.internal" for route in ("www", "app")}

    @property
    def ports(self) -> dict[str, str]:
        return {port: f"8{STACKS.index(self.stack)}{port}" for port in ("80", "81")}

    def addresses(self) -> dict[str, bool]:
        """Return whether each hostname and port that the project can have leads to the site."""
        choices = self.hostnames | self.ports
        return {address: choice in (self.route, self.port) for choice, address in choices.items()}

    def container(self, role: str) -> Container:
        faulty_role, _, fault = self.fault.partition("-")
        if self.fault == "web-unhealthy" and self.health == "no":
            fault = "hang"
        awaits_migration = role in ("web", "worker") and self.depends != "no" and "migrate" in self.names
        return Container(
            stack=self.stack,
            role=role,
            name=self.names[role],
            release={"db": self.dbenv, "web": f"{self.release}.{self.env}", "proxy": f"{self.web}.{self.config}"}.get(
                role, self.release
            ),
            fault=fault if faulty_role == role else "",
            schema="pending" if awaits_migration and self.fault == "migrate-crash" else "",
            volume=self._volume_of(role),
            image="0" if role == "db" else str(int(self.release) % IMAGE_COUNT),
            secret=self.secret if role in ("web", "worker") else "",
            config=self.config if role == "web" else "",
        )

    def _volume_of(self, role: str) -> str:
        if role == "db":
            return self.volume
        if role == "proxy":
            return ""
        if self.uploads == "path":
            return PATH_VOLUME
        users = {"none": (), "web": ("web",), "shared": ("web", "worker")}[self.uploads]
        return "uploads" if role in users else ""

    def containers(self) -> Counter[Container]:
        counts = {"web": int(self.replicas), "worker": 1, "db": 1, "proxy": 1}
        return Counter({self.container(role): count for role, count in counts.items() if role in self.names})

    def files(self) -> dict[str, str]:
        volume = {"x-shoal": {"copies": int(self.copies)}} if int(self.copies) else {}
        document = {
            "name": self.stack,
            "services": {name: self._service(role) for role, name in self.names.items()},
            "secrets": {"key": {"file": "./key.txt"}},
            "configs": {"app": {"file": "./app.conf"}},
            "volumes": dict.fromkeys(filter(None, map(self._volume_of, self.names)), volume),
            "networks": {self.network: {}},
        }
        document["volumes"].pop(PATH_VOLUME, None)
        files = {
            "site/release": self.release,
            "compose.yaml": json.dumps(document),
            "key.txt": self.secret,
            "app.conf": self.config,
        }
        if self.build == "yes":
            files["Dockerfile"] = f"FROM scratch\nLABEL image={self.container('web').image}\n"
        return files

    def _service(self, role: str) -> dict:
        container = self.container(role)
        service = {
            "image": f"{REPOSITORY}:{container.image}",
            "environment": {"APP": "|".join(getattr(container, field) for field in ENVIRONMENT_FIELDS)},
            "networks": [self.network],
            "depends_on": self._dependencies(role),
            "x-shoal": {"ready_timeout": f"{READY_TIMEOUT}s"},
        }
        if role != "db":
            service["environment"]["STORED"] = "${STORED:-0}"
        if role != "db" and self.build == "yes":
            del service["image"]
            service["build"] = "."
        if role != "migrate":
            service["restart"] = "always"
        if role == "db" or (role == "web" and self.health == "yes"):
            service["healthcheck"] = {"test": "test -e /tmp/healthy", "interval": "3s", "retries": 2}
        if container.volume:
            source = "./site" if container.volume == PATH_VOLUME else container.volume
            service["volumes"] = [f"{source}:/data"]
        if role == "worker" and self.storage != "none":
            mounts = {
                "host": f"/srv/{self.stack}:/extra",
                "readonly": f"{READ_ONLY_PATH}:/extra:ro",
                "anonymous": "/extra",
                "database": f"{self.volume}:/extra:ro",
            }
            service.setdefault("volumes", []).append(mounts[self.storage])
        if role in ("web", "worker") and self.slow_stops == "yes":
            service["stop_grace_period"] = "1m"
        if role == "migrate" and self.job == "yes":
            service["deploy"] = {"mode": "replicated-job"}
        if container.secret:
            service["env_file"] = [{"path": f"{role}.env", "required": False}]
            service["secrets"] = ["key"]
        if role == "web":
            self._configure_site(service)
        if role == ("proxy" if "proxy" in self.names else "web"):
            self._expose(service)
        return service

    def _dependencies(self, role: str) -> dict:
        if role in ("db", "proxy") or self.depends == "no":
            return {}
        dependencies = {self.db: {"condition": "service_healthy"}}
        if role != "migrate":
            dependencies[self.db]["restart"] = self.depends == "restart"
            if "migrate" in self.names:
                dependencies[self.migrate] = {"condition": "service_completed_successfully"}
        return dependencies

    def _expose(self, service: dict) -> None:
        service["x-shoal"]["web"] = f"http://{self.hostnames[self.route]}:80"
        if self.port != "none":
            service["ports"] = [f"{self.ports[self.port]}:80"]

    def _configure_site(self, service: dict) -> None:
        service["configs"] = [{"source": "app", "target": "/etc/app.conf"}]
        service["deploy"] = {"replicas": int(self.replicas)} if self.declares_replicas == "yes" else {}
        safe = {"failure_action": "rollback", "order": "start-first" if self.uploads == "none" else "stop-first"}
        if self.canary == "yes":
            service["deploy"]["update_config"] = {"canary": 1, **safe}
        elif self.rollout != "none":
            keys = {"delay": {}, "safe": safe, "pause": {"failure_action": "pause", "order": "stop-first"}}
            service["deploy"]["update_config"] = {"delay": "2s", **keys[self.rollout]}
