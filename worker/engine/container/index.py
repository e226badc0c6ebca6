"""Indexes containers by ID, name and ID prefix."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from common import ids
from common.errors import Conflict, InvalidArgument, NotFound
from common.reasons import ErrorCode
from common.text.random_names import random_name
from worker.engine.container.container import TASK_LABEL, Container

_SHORT_ID_PATTERN = re.compile(r"[0-9a-f]{12}")


class ContainerIndex:
    """Looks up containers and keeps their names unique, including those reserved for containers being created."""

    def __init__(self) -> None:
        self._by_id: dict[str, Container] = {}
        self._ids_by_name: dict[str, str] = {}
        self._with_links: dict[str, Container] = {}  # containers with links on the default bridge

    def __iter__(self) -> Iterator[Container]:
        return iter(tuple(self._by_id.values()))

    def __len__(self) -> int:
        return len(self._by_id)

    def get(self, ref: str) -> Container:
        """Look up a container by name (leading slash optional), ID or unique ID prefix. Raises NotFound, InvalidArgument."""
        container = self._by_id.get(ref) or self._by_id.get(self._ids_by_name.get(ref.removeprefix("/"), ""))
        if container is not None:
            return container
        matches = [c for id, c in self._by_id.items() if id.startswith(ref)] if ref else []
        if len(matches) > 1:
            raise InvalidArgument(f"multiple IDs found with provided prefix: {ref}", ("container", ref))
        container = matches[0] if matches else self._find_task_by_hostname(ref)
        if container is None:
            raise NotFound(f"No such container: {ref}", ("container", ref), code=ErrorCode.NO_SUCH_CONTAINER)
        return container

    def _find_task_by_hostname(self, ref: str) -> Container | None:
        """Find a task by its slot's hostname, which applications take for their short container ID. Prefer one that is running."""
        if not _SHORT_ID_PATTERN.fullmatch(ref):
            return None
        tasks = (c for c in self._by_id.values() if c.config.hostname == ref and TASK_LABEL in c.labels)
        return max(tasks, key=lambda c: (c.is_alive, c.record.created), default=None)

    def get_referenced(self, ref: str) -> Container:
        """Look up a container named in a create request. Raises InvalidArgument, since NotFound would make clients pull the image."""
        try:
            return self.get(ref)
        except NotFound as error:
            raise InvalidArgument(error.message, ("container", ref)) from None

    def find(self, id: str) -> Container | None:
        return self._by_id.get(id)

    def add(self, container: Container) -> None:
        self._by_id[container.id] = container
        self._ids_by_name[container.name] = container.id
        if container.host_config.links:
            self._with_links[container.id] = container

    def containers_linking_to(self, id: str) -> list[Container]:
        """Return the containers that link to the container with this ID."""
        return [
            c for c in self._with_links.values() if any(text.startswith(f"{id}:") for text in c.host_config.links or ())
        ]

    def remove(self, container: Container) -> None:
        self._by_id.pop(container.id, None)
        self._ids_by_name.pop(container.name, None)
        self._with_links.pop(container.id, None)

    def generate_name(self) -> str:
        for attempt in range(100):
            name = random_name(attempt)
            if name not in self._ids_by_name:
                return name
        raise Conflict("failed to generate a unique container name: specify one with --name")

    @contextmanager
    def reserve_name(self, name: str, id: str) -> Iterator[str]:
        """Reserve `name` for `id` during a create or rename. The name is released if the block fails."""
        name = name.removeprefix("/")
        if len(name) < 2:
            raise InvalidArgument(f"Invalid container name ({name}): must be at least two characters")
        ids.check_name("container", name)
        if (owner := self._ids_by_name.get(name)) is not None:
            raise Conflict(
                f'Conflict. The container name "/{name}" is already in use by container "{owner}". '
                "You have to remove (or rename) that container to be able to reuse that name.",
                ("container", name),
            )
        self._ids_by_name[name] = id
        try:
            yield name
        except BaseException:
            self._ids_by_name.pop(name, None)
            raise

    def release_name(self, name: str) -> None:
        self._ids_by_name.pop(name, None)
