"""Restricts the state that a user can see. The deploy role sees only its own stacks and shared objects; other roles see everything."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import cached_property

from common.auth.caller import DEPLOY, Caller
from common.compose.names import SHARED_LABEL, STACK_LABEL, is_stack_repository
from common.model import (
    Cluster,
    Config,
    Network,
    Node,
    Preview,
    PreviewGroup,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    Stack,
    StackVariables,
    Task,
    User,
    Volume,
)
from common.model.kinds import kind_noun
from common.project_paths import files_repository, is_files_repository
from manager.state.bootstrap import is_predefined_network
from manager.state.grants import is_stack_granted
from manager.state.previews.previews import find_group_of_stack, find_preview_group, find_reserving_preview
from manager.store.base import CommitEvent, StoredObject, StoreView, T


class StackOwnership:
    """Determines which stack owns an object, or "" if none does. `extra_stacks` are stacks that may have no objects yet."""

    def __init__(self, view: StoreView, extra_stacks: Collection[str] = ()) -> None:
        self._view = view
        self._extra_stacks = extra_stacks
        self._repositories: dict[str, str] = {}

    @cached_property
    def stacks(self) -> Collection[str]:
        """Return the names of all known stacks, including those of which only volumes remain. A preview group is not a stack."""
        view = self._view
        deployed = (stack.spec.name for stack in view.all(Stack))
        names = {
            *self._extra_stacks,
            *view.sizes(Service, "stack"),
            *deployed,
            *(name for node in view.all(Node) for name in node.description.volume_stacks),
            *(name for user in view.all(User) for name in user.spec.stacks),
        }
        return names - self._preview_groups

    @cached_property
    def _preview_groups(self) -> set[str]:
        return {group.spec.name for group in self._view.all(PreviewGroup)}

    def owner_of(self, object: StoredObject) -> str:
        match object:
            case Service() | Secret() | Config() | Network() | Volume():
                return object.spec.labels.get(STACK_LABEL, "")
            case Stack() | StackVariables() | Preview():
                return object.spec.name
            case Task():
                service = self._view.get(Service, object.service_id)
                return self.owner_of(service) if service else ""
            case RegistryTag() | RegistryManifest() | RegistryBlob():
                return self.owner_of_repository(object.repository)
        return ""

    def owner_of_name(self, name: str) -> str:
        """Return the stack that owns a name of the form STACK_NAME. On a node, a volume's owner is known only from its name.

        A template that could expand to another stack's name has no owner.
        """
        literal, template, _ = name.partition("{{")
        if preview := find_reserving_preview(self._view, literal):
            return preview if literal.startswith(f"{preview}_") else ""
        if template and any(f"{group}-".startswith(literal) for group in self._preview_groups):
            return ""

        prefixes = [f"{stack}_" for stack in self.stacks]
        if template and any(prefix.startswith(literal) and prefix != literal for prefix in prefixes):
            return ""
        return max(filter(literal.startswith, prefixes), key=len, default="")[:-1]

    def owner_of_dns_name(self, name: str) -> str:
        """Like `owner_of_name`, but DNS ignores case, so a name that matches a longer stack's prefix that way has no owner."""
        owner = self.owner_of_name(name)
        literal, template, _ = name.lower().partition("{{")
        for prefix in (f"{stack.lower()}_" for stack in self.stacks if len(stack) > len(owner)):
            if literal.startswith(prefix) or (template and prefix.startswith(literal)):
                return ""
        return owner

    def owner_of_repository(self, repository: str) -> str:
        """Return the owner of a repository named STACK, STACK/NAME, STACK_NAME or STACK-NAME, which `shoal up` uses for built images."""
        if repository not in self._repositories:
            self._repositories[repository] = self._find_repository_owner(repository)
        return self._repositories[repository]

    def _find_repository_owner(self, repository: str) -> str:
        if preview := find_reserving_preview(self._view, repository):
            return preview

        prefix = repository.partition("/")[0]
        # Project files are private to their stack even after `shoal down`.
        if is_files_repository(repository) and prefix not in self._preview_groups:
            matches = (stack for stack in self.stacks if files_repository(stack) == repository)
            return min(matches, default=prefix)
        matches = (stack for stack in self.stacks if is_stack_repository(repository, stack))
        return max(matches, key=len, default="")


def is_built_by_stack(view: StoreView, repository: str) -> bool:
    """Return whether a stack has built an image in the repository. With `image:`, that can be one which no stack owns."""
    manifests = view.find(RegistryManifest, "repository", repository)
    return any(manifest.collection or manifest.builds or manifest.deployed_builds for manifest in manifests)


def is_listed_by_group(object: Network | Secret | Config, group: PreviewGroup) -> bool:
    names = {Network: group.spec.networks, Secret: group.spec.secrets, Config: group.spec.configs}
    return object.spec.name in names[type(object)]


def is_shared_across_stacks(object: Network | Secret | Config) -> bool:
    return SHARED_LABEL in object.spec.labels


def describe_shared_alternative(kind: type[Network | Secret | Config]) -> str:
    """Advise a deploy user who cannot use an object. Labels are set on creation, and an object in use cannot be created again."""
    if kind is Network:
        command = f"shoal network create --driver overlay --label {SHARED_LABEL}= NAME"
        return f"remove it from the service, whose routes do not need it, or use a network that an admin shares with `{command}`"
    noun = kind_noun(kind)
    return f"use a {noun} of the stack, or one that an admin shares with `shoal {noun} create --label {SHARED_LABEL}= NAME FILE`"


def caller_owns_name(view: StoreView, caller: Caller, name: str) -> bool:
    """Return whether an object with this name belongs, or would belong, to the caller."""
    return caller.role != DEPLOY or caller.has_stack(StackOwnership(view, caller.stacks).owner_of_name(name))


def view_for_caller(view: StoreView, caller: Caller, extra_ids: Collection[str] = ()) -> StoreView:
    """Return the view that the caller may see. `extra_ids` also exposes objects that the caller already references."""
    return (
        StackScopedView(view, caller.stacks, extra_ids)
        if caller.role == DEPLOY and not isinstance(view, StackScopedView)
        else view
    )


def view_for_references(view: StoreView, caller: Caller, extra_ids: Collection[str] = ()) -> StoreView:
    """Return the view in which a spec's names are resolved. A commit sees all objects, so that its error can name what it needs."""
    return view if caller.is_repository else view_for_caller(view, caller, extra_ids)


def event_for_caller(view: StoreView, caller: Caller, event: CommitEvent) -> CommitEvent:
    """Return the event with only the changes that the caller may see."""
    return event_for_stacks(view, caller.stacks, event) if caller.role == DEPLOY else event


def event_for_stacks(view: StoreView, stacks: Collection[str], event: CommitEvent) -> CommitEvent:
    """Return the event with only the changes that concern these stacks. The deletion of an orphaned task concerns every stack."""
    scoped = StackScopedView(view, stacks)
    return CommitEvent(
        event.revision,
        tuple(c for c in event.changes if scoped.is_visible(c.object) or _is_orphan_deletion(view, c.after, c.object)),
    )


def _is_orphan_deletion(view: StoreView, after: StoredObject | None, object: StoredObject) -> bool:
    return after is None and isinstance(object, Task) and view.get(Service, object.service_id) is None


class StackScopedView:
    """Filters a `StoreView` down to what the users of the given stacks may see. A preview group stands for all of its previews.

    Previews alone give no access to shared objects that their group does not list, or to images that other stacks have built.
    """

    def __init__(self, view: StoreView, stacks: Collection[str], extra_ids: Collection[str] = ()) -> None:
        self._view = view
        self._stacks = stacks
        self._extra_ids = extra_ids
        self._owners = StackOwnership(view)
        self._repository_visibility: dict[str, bool] = {}

    def is_visible(self, object: StoredObject) -> bool:
        if object.id in self._extra_ids:
            return True
        match object:
            case Cluster() | Node() | RegistryContent():
                return True
            case Network() if object.spec.ingress or is_predefined_network(object):
                return True
            case Network() | Secret() | Config() if self._is_shared(object):
                return True
            case StackVariables() if self._is_own_group(object.spec.name):
                return True  # previews inherit them
            case Service() | Task() | Secret() | Config() | Network() | Volume() | Stack() | StackVariables():
                return self._has_stack(self._owners.owner_of(object))
            case Preview():
                return self._has_stack(object.spec.name)
            case PreviewGroup():
                return self._is_own_group(object.spec.name)
            case RegistryTag() | RegistryManifest() | RegistryBlob():
                return self.is_repository_visible(object.repository)
        return False

    def is_repository_visible(self, repository: str) -> bool:
        if owner := self._owners.owner_of_repository(repository):
            return self._has_stack(owner)
        if not self._has_only_previews:
            return True
        if repository not in self._repository_visibility:
            self._repository_visibility[repository] = not is_built_by_stack(self._view, repository)
        return self._repository_visibility[repository]

    def _has_stack(self, stack: str) -> bool:
        return is_stack_granted(self._view, stack, self._stacks)

    def _is_own_group(self, name: str) -> bool:
        return any(group.spec.name == name for group in self._groups.values())

    def _is_shared(self, object: Network | Secret | Config) -> bool:
        if is_shared_across_stacks(object) and not self._has_only_previews:
            return True
        return any(is_listed_by_group(object, group) for group in self._groups.values())

    @cached_property
    def _groups(self) -> dict[str, PreviewGroup]:
        """Map each of the stacks that is a preview or a group to that group."""
        groups = {}
        for name in self._stacks:
            if group := find_preview_group(self._view, name) or find_group_of_stack(self._view, name):
                groups[name] = group
        return groups

    @cached_property
    def _has_only_previews(self) -> bool:
        return bool(self._groups) and all(name in self._groups for name in self._stacks)

    @property
    def revision(self) -> int:
        return self._view.revision

    @property
    def now(self) -> datetime:
        return self._view.now

    def get(self, kind: type[T], id: str) -> T | None:
        found = self._view.get(kind, id)
        return found if found is not None and self.is_visible(found) else None

    def all(self, kind: type[T]) -> Iterable[T]:
        return [object for object in self._view.all(kind) if self.is_visible(object)]

    def find(self, kind: type[T], index: str, key: str) -> Sequence[T]:
        return [object for object in self._view.find(kind, index, key) if self.is_visible(object)]

    def latest(self, kind: type[T], index: str, key: str) -> Iterator[T]:
        return filter(self.is_visible, self._view.latest(kind, index, key))

    def sizes(self, kind: type[T], index: str) -> Mapping[str, int]:
        keys: Iterable[str]
        if index != "stack":
            keys = self._view.sizes(kind, index)
        elif self._groups:
            keys = filter(self._has_stack, self._view.sizes(kind, index))
        else:
            keys = self._stacks
        return {key: size for key in keys if (size := self.size(kind, index, key))}

    def size(self, kind: type[T], index: str, key: str) -> int:
        if index == "phase":  # the key covers one service, whose tasks are all visible or all hidden
            return self._view.size(kind, index, key) if any(self.latest(kind, index, key)) else 0
        return len(self.find(kind, index, key))

    def count(self, kind: type[T]) -> int:
        return sum(map(self.is_visible, self._view.all(kind)))
