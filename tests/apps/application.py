"""Deploys an application, and tracks the notes that its visitors are entitled to find."""

import json
import shutil
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from pathlib import Path

from examples.lab.host import Host
from tests.apps.traffic import Traffic, send_traffic
from tests.apps.visitors import REQUEST_ERRORS, CeleryVisitor, PhpVisitor, Visitor, WebSocketVisitor, WordPressVisitor
from tests.harness.lab import ClusterLab, call_host_api
from tests.harness.netns import run_in_netns
from tests.harness.wait import until
from tests.projects.project import Project, Target

# Covers a failover, but not the 15 minutes after which Linux gives up a dead connection.
RECOVERY_TIMEOUT = 150  # seconds
UPLOADS_PORT = 8006  # published in addition to the route
_PROJECTS = Path(__file__).parent / "projects"
_serial_numbers = count(1000)


@dataclass(frozen=True)
class Definition:
    """Names a project. Port 80 stands for its route, and a syntax error in `source_file` breaks its release."""

    project: str
    port: int
    visitor: type[Visitor] = Visitor
    source_file: str = "app.py"
    variables: dict[str, str] = field(default_factory=dict)


DEFINITIONS = {
    "wordpress": Definition("wordpress", 80, WordPressVisitor, source_file="site.conf"),
    "django": Definition("django", 8001),
    "redis": Definition("celery", 8002, CeleryVisitor, variables={"BROKER": "redis", "BROKER_URL": "redis://broker"}),
    "rabbitmq": Definition(
        "celery", 8003, CeleryVisitor, variables={"BROKER": "rabbitmq", "BROKER_URL": "amqp://broker"}
    ),
    "sqlite": Definition("sqlite", 8004),
    "websocket": Definition("websocket", 80, WebSocketVisitor),
    "php": Definition("php", 8005, PhpVisitor, source_file="fpm.conf"),
    "php-uploads": Definition(
        "php",
        80,
        PhpVisitor,
        source_file="fpm.conf",
        variables={"COMPOSE_FILE": "compose.yaml:uploads.yaml", "PUBLISHED_PORT": str(UPLOADS_PORT)},
    ),
}


class Application:
    def __init__(self, lab: ClusterLab, name: str, home: Path) -> None:
        definition = DEFINITIONS[name]
        self.definition = definition
        self._outside = Path(f"/proc/{lab.rack.require_init().pid}/ns/net")
        self._visitor = definition.visitor(lambda: self.project.target.hosts[0].ip, f"{name}.internal", definition.port)
        self.project = Project(Target(lab.hosts, is_local=False), name, home / name, home, command_timeout=600)
        self.source_file = self.project.directory / definition.source_file
        self.release = ""
        self.notes: set[str] = set()

        shutil.copytree(_PROJECTS / definition.project, self.project.directory)
        self._variables = dict(definition.variables)
        self.set_variable("PORT", str(definition.port))

    def set_variable(self, name: str, value: str) -> None:
        self._variables[name] = value
        self.project.write({".env": "".join(f"{key}={text}\n" for key, text in self._variables.items())})

    @property
    def has_traffic(self) -> bool:
        return self.definition.visitor is PhpVisitor

    def send_traffic(self, port: int = 0) -> AbstractContextManager[Traffic]:
        hostname = f"{self.project.name}.internal"
        visitor = PhpVisitor(lambda: self.project.target.hosts[0].ip, hostname, port or self.definition.port)
        return send_traffic(partial(run_in_netns, self._outside, visitor.request_work))

    def close(self) -> None:
        self._visitor.close()

    def connect_through(self, host: Host) -> None:
        self.project = replace(self.project, target=Target([host], is_local=False))

    def write_next_release(self) -> str:
        release = f"release-{next(_serial_numbers)}"
        self.project.write({"release": release})
        return release

    def deploy_next_release(self) -> None:
        release = self.write_next_release()
        self.project.up()
        self.release = release

    def update_and_roll_back(self) -> None:
        previous = self.release
        self.deploy_next_release()
        self.check_works()

        self.queue_note()
        self.project.shoal("rollback")
        self.release = previous
        self.check_works()
        self.wait_for_old_tasks()

    def deploy_defect(self, defect: str) -> None:
        source = self.source_file.read_text()
        self.write_next_release()
        self.source_file.write_text(f"{defect}\n{source}")
        result = self.project.try_shoal("up", "--wait")
        self.source_file.write_text(source)

        assert result.returncode == 1, result.stdout + result.stderr
        assert "rolled back" in result.stdout + result.stderr
        self.check_works()

    def wait_for_old_tasks(self) -> None:
        filters = {"label": [f"com.docker.stack.namespace={self.project.name}"], "desired-state": ["shutdown"]}

        def have_stopped() -> bool:
            tasks = call_host_api(self.project.target.hosts[0], "/tasks", filters=filters)
            return all(task["Status"]["State"] != "running" for task in tasks)

        until(have_stopped, "the replaced tasks have stopped", timeout=RECOVERY_TIMEOUT, every=1)

    def check_status(self, *, works: bool) -> None:
        """Check that `status` reaches the visitors' verdict on the services."""

        def agrees() -> bool:
            output = self.project.try_shoal("status", "--json").stdout
            if not output:
                return False  # the managers are electing a leader
            states = {service["State"] for service in json.loads(output)["Services"]}
            return states <= {"running", "warning"} if works else "failing" in states

        until(
            agrees,
            lambda: f"status agrees that {works=}:\n{self.project.try_shoal('status').stdout}",
            timeout=RECOVERY_TIMEOUT,
            every=2,
        )

    def set_up(self) -> None:
        self.deploy_next_release()
        self._retry(self._visitor.set_up)
        self.check_works()

    def queue_note(self) -> None:
        self._submit(self._visitor.queue_note)

    def check_works(self) -> str:
        """Check that the right release stores a new note and has all earlier ones, and that `status` agrees. Return its page."""
        self._submit(self._visitor.add_note)
        self._retry(self._visitor.resume_queue)
        page = self._retry(self._read_complete_page)
        self.check_status(works=True)
        return page

    def _submit(self, send: Callable[[str], None]) -> None:
        note = f"note-{next(_serial_numbers)}"
        self._retry(lambda: send(note))
        self.notes.add(note)

    def _read_complete_page(self) -> str:
        page = self._visitor.read_page()
        missing = [text for text in (self.release, *self.notes) if text not in page]
        assert not missing, f"the page lacks {missing}: {page}"
        return page

    def _retry(self, visit: Callable[[], object]):
        errors = []

        def attempt() -> list:
            try:
                return [visit()]
            except (*REQUEST_ERRORS, AssertionError) as error:
                if not errors or repr(error) != repr(errors[-1]):
                    print(f"{self.project.name}: retrying after {error!r:.200}", file=sys.stderr)  # noqa: T201
                errors.append(error)
                return []

        attempt_from_outside = partial(run_in_netns, self._outside, attempt)
        (result,) = until(
            attempt_from_outside, lambda: self._describe_failure(errors[-1]), timeout=RECOVERY_TIMEOUT, every=1
        )
        return result

    def _describe_failure(self, error: Exception) -> str:
        name = self.project.name
        commands = (("status",), ("stack", "ps", "--no-trunc", name), ("compose", "logs", "--tail", "15"))
        results = [self.project.try_shoal(*command) for command in commands]
        return "\n".join([f"{name} works: {error!r}", *(result.stdout + result.stderr for result in results)])
