"""Takes snapshots of the desired state of all stacks, and names their differences in the words of the manual's table of scopes."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from common.auth.caller import DEPLOY
from common.model import GitOpsSource, Preview, Service, Stack, StackVariables
from common.one_off import ONE_OFF_LABEL
from manager.state.lookup import stack_name_of
from manager.state.tasks.specs import normalize_service_spec
from manager.state.volumes.volume_restores import active_restores
from manager.state.web.maintenance import apply_maintenance
from manager.store.base import StoreView
from tests.simulation.sequences.project import DIRECT_UPDATE, parse_environment

_LITERAL_ENTRIES = ("APP=", f"{DIRECT_UPDATE}=")  # the rest of the environment comes from variables


class Difference(NamedTuple):
    stack: str
    role: str  # "" if it concerns the whole stack
    aspect: str


class DesiredState:
    def __init__(self, view: StoreView) -> None:
        services = (each for each in view.all(Service) if ONE_OFF_LABEL not in each.spec.labels)
        self.services = {each.id: each for each in services if not each.pending_delete}
        self.previews = {each.spec.name: each for each in view.all(Preview)}
        self._stacks = [*view.all(Stack)]
        self._variables = [*view.all(StackVariables)]
        self._is_restoring = any(active_restores(view))

    def is_idle(self, stack: str) -> bool:
        """Return whether the managers have finished all earlier commands, so that they change nothing on their own."""
        for service in self.services.values():
            is_updating = service.update_status and not service.update_status.state.endswith("completed")
            if stack_name_of(service) == stack and (is_updating or service.fallback or service.import_node):
                return False
        builds = (build for each in self._stacks if each.spec.name == stack for build in each.builds)
        return not self._is_restoring and all(build.status == "deployed" for build in builds)

    def list_hosts(self, *, closed: bool) -> set[str]:
        routes = (apply_maintenance(each, route) for each in self.services.values() for route in each.spec.web)
        return {route.host for route in routes if route.maintenance == closed}

    def stack_aspects(self) -> dict[tuple[str, str], object]:
        aspects = {(each.spec.name, "stored variables"): each.variables for each in self._variables}
        aspects |= {(each.spec.name, "strict setting"): each.is_lenient for each in self._variables}
        for stack in self._stacks:
            aspects[stack.spec.name, "revisions"] = [(each.number, each.project) for each in stack.revisions]
            aspects[stack.spec.name, "project files"] = {name: each.image for name, each in stack.files.items()}
            aspects[stack.spec.name, "followed repository"] = _with_final_role(stack.follow)
        return {key: value for key, value in aspects.items() if value}


class StateChange(NamedTuple):
    """Holds the state around one request of a command, or around the whole command, including the managers' reactions."""

    before: DesiredState
    after: DesiredState
    is_request: bool

    @property
    def is_empty(self) -> bool:
        return vars(self.before) == vars(self.after)

    def removes_preview(self, stack: str) -> bool:
        remaining = self.after.previews.get(stack)
        return stack in self.before.previews and (remaining is None or remaining.pending_delete)

    def list_differences(self) -> Iterator[Difference]:
        for stack, aspect in _changed_keys(self.before.stack_aspects(), self.after.stack_aspects()):
            yield Difference(stack, "", aspect)

        for id in _changed_keys(self.before.services, self.after.services):
            old = self.before.services.get(id)
            new = self.after.services.get(id)
            container = parse_environment((old or new).spec.task_template.container_spec.env)
            for aspect in _compare_services(old, new):
                yield Difference(container.stack, container.role, aspect)


def _with_final_role(follow: GitOpsSource | None) -> GitOpsSource | None:
    """Any commit can confine a follow from an earlier release. role_steps.py checks when it does."""
    return follow and replace(follow, role=follow.role or DEPLOY)


def _changed_keys(old: dict, new: dict) -> list:
    return [key for key in old | new if old.get(key) != new.get(key)]


def _compare_services(old: Service | None, new: Service | None) -> list[str]:
    if old is None:
        return ["creation"]
    if new is None:
        return ["removal"]
    aspects = _changed_keys(_service_aspects(old), _service_aspects(new))
    if old.stopped != new.stopped:
        aspects.append("stop" if new.stopped else "start")
    return aspects


def _service_aspects(service: Service) -> dict[str, object]:
    spec = normalize_service_spec(service.spec)  # as in Swarm, a client sends back the defaults that the API shows
    template = spec.task_template
    container = template.container_spec
    literal = {entry for entry in container.env if entry.startswith(_LITERAL_ENTRIES)}
    other_settings = replace(template, container_spec=replace(container, image="", env=sorted(literal)), force_update=0)
    labels = {name: value for name, value in service.spec.labels.items() if name != "com.docker.stack.image"}
    return {
        "maintenance": service.maintenance,
        "replicas": service.spec.mode,
        "image": container.image,
        "restart": template.force_update,
        "uses of variables": {*container.env} - literal,
        "settings": replace(spec, mode=None, labels=labels, task_template=other_settings),
    }
