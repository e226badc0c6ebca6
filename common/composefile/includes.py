"""Resolves `extends` and `include` in compose files.

Paths in another file are relative to that file, so they are rebased onto the file that references it.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import Any

from common.compose.build_contexts import is_local_context
from common.compose.errors import ComposeError
from common.compose.keys import check_keys
from common.compose.names import SECTIONS
from common.compose.values import as_list, as_pairs, as_str, as_str_list
from common.composefile.budget import ExpansionBudget
from common.composefile.dotenv import read_dotenv
from common.composefile.merge import merge
from common.limits import MAX_COMPOSE_DEPTH
from common.text.suggest import did_you_mean

_MAX_EXTENDS_CHAIN = 500  # keeps recursion within Python's stack
Content = dict[str, Any]
DocumentReader = Callable[[str, Mapping[str, str]], list[Content]]  # returns a file's interpolated documents


class IncludeResolver:
    """Resolves the references of one file. `folder` is the base for its relative paths."""

    def __init__(
        self,
        read: DocumentReader,
        env: Mapping[str, str],
        folder: str,
        budget: ExpansionBudget,
        way: tuple[str, ...] = (),
    ) -> None:
        self._read, self._env, self._directory, self._budget, self._file_chain = read, env, folder, budget, way

    def resolve(self, content: Content) -> Content:
        """Return the document with `extends` and `include` resolved. Raises ComposeError, and any error from reading a file."""
        services = content.get("services")
        if isinstance(services, dict):
            known: Content = {}
            found = {name: self._resolve_extends(name, service, services, known) for name, service in services.items()}
            content = {**content, "services": found}
        for place, entry in enumerate(as_list(content.get("include"), "include")):
            content = _merge_include(content, self._load_include(entry, f"include[{place}]"), f"include[{place}]")
        return {key: value for key, value in content.items() if key != "include"}

    def _enter_file(self, path: str, where: str) -> tuple[str, tuple[str, ...]]:
        path = os.path.normpath(os.path.join(self._directory, os.path.expanduser(path)))
        if path in self._file_chain:
            raise ComposeError(where, f"{path} would include itself")
        if len(self._file_chain) >= MAX_COMPOSE_DEPTH:
            raise ComposeError(where, f"files include and extend one another more than {MAX_COMPOSE_DEPTH} deep")
        return path, (*self._file_chain, path)

    def _load_include(self, entry: Any, where: str) -> Content:
        self._budget.add_include(where)
        given = entry if isinstance(entry, dict) else {"path": entry}
        given = check_keys(given, ("path", "project_directory", "env_file"), where)
        paths = [self._enter_file(path, where)[0] for path in as_str_list(given.get("path"), f"{where}.path")]
        if not paths:
            raise ComposeError(where, "path is required", at=f"{where}.path")
        own = as_str(given.get("project_directory"), f"{where}.project_directory")
        folder = os.path.normpath(os.path.join(self._directory, own)) if own else os.path.dirname(paths[0])
        files = [
            os.path.join(self._directory, path) for path in as_str_list(given.get("env_file"), f"{where}.env_file")
        ]
        env: dict[str, str] = {}
        for file in files or filter(os.path.exists, [os.path.join(folder, ".env")]):
            env = read_dotenv(file, self._env, env, budget=self._budget)
        env |= self._env
        merged: Content = {}
        for path in paths:
            parts = IncludeResolver(self._read, env, folder, self._budget, (*self._file_chain, path))
            for content in self._read(path, env):
                merged = merge(merged, parts.resolve(content))
        return _rebase_project(merged, os.path.relpath(folder, self._directory))

    def _resolve_extends(
        self, name: str, service: Any, services: Content, known: Content, way: tuple[str, ...] = ()
    ) -> Any:
        """Merge a service over the one it extends. `way` is the chain of services in this document so far, and `known` caches results."""
        if not isinstance(service, dict) or service.get("extends") is None:
            return service
        if name in known:
            return known[name]
        where = f"services.{name}.extends"
        given = service["extends"]
        given = check_keys(given if isinstance(given, dict) else {"service": given}, ("service", "file"), where)
        other = as_str(given.get("service"), f"{where}.service")
        if given.get("file") is not None:
            base = self._load_base_service(other, as_str(given["file"], f"{where}.file"), where)
        elif other in (*way, name):
            raise ComposeError(where, f"{name} would extend itself")
        elif other in services:
            if len(way) >= _MAX_EXTENDS_CHAIN:
                raise ComposeError(where, f"more than {_MAX_EXTENDS_CHAIN} services extend one another in a row")
            base = self._resolve_extends(other, services[other], services, known, (*way, name))
        else:
            raise ComposeError(where, f"service {other!r} is not in this file{did_you_mean(other, services)}")
        own = {key: value for key, value in service.items() if key != "extends"}
        known[name] = merge({"services": {name: base}}, {"services": {name: own}})["services"][name]
        self._budget.add_values(known[name], where)
        return known[name]

    def _load_base_service(self, name: str, file: str, where: str) -> Any:
        path, way = self._enter_file(file, where)
        folder = os.path.dirname(path)
        parts = IncludeResolver(self._read, self._env, folder, self._budget, way)
        for content in self._read(path, self._env):
            services = content.get("services")
            if isinstance(services, dict) and isinstance(services.get(name), dict):
                found = parts._resolve_extends(name, services[name], services, {})
                return _rebase_service(found, os.path.relpath(folder, self._directory))
        raise ComposeError(where, f"{file} has no service {name!r}")


def _merge_include(content: Content, part: Content, where: str) -> Content:
    """Add an included project. An object that both define must be identical."""
    joined = dict(content)
    for section in SECTIONS:
        own, more = content.get(section) or {}, part.get(section) or {}
        if both := [name for name in more if name in own and more[name] != own[name]]:
            raise ComposeError(where, f"{section}.{both[0]} is in this file already, and is another one there")
        if more:
            joined[section] = {**own, **more}
    return joined


def _rebase_project(content: Content, folder: str) -> Content:
    services = {name: _rebase_service(service, folder) for name, service in (content.get("services") or {}).items()}
    files = {
        section: {name: _rebase_keys(entry, ("file",), folder) for name, entry in (content.get(section) or {}).items()}
        for section in ("secrets", "configs")
    }
    return {**content, "services": services, **files}


def _rebase_service(service: Any, folder: str) -> Any:
    """Return the service with `folder` prepended to its relative paths."""
    if not isinstance(service, dict):
        return service
    found = _rebase_keys(service, ("env_file", "label_file"), folder)
    if service.get("develop"):
        found["develop"] = _rebase_keys(service["develop"], ("watch",), folder)
    if isinstance(volumes := service.get("volumes"), list):
        found["volumes"] = [_rebase_volume(volume, folder) for volume in volumes]
    if isinstance(build := service.get("build"), str):
        found["build"] = _rebase_path(build, folder)
    elif isinstance(build, dict):
        found["build"] = _rebase_build(build, folder)
    return found


def _rebase_build(build: Content, folder: str) -> Content:
    found = {**build, "context": _rebase_path(build.get("context") or ".", folder)}
    for key in ("additional_contexts", "ssh"):
        if isinstance(given := build.get(key), dict | list):
            found[key] = {name: _rebase_path(place, folder) for name, place in as_pairs(given, key).items()}
    return found


def _rebase_keys(entry: Any, keys: tuple[str, ...], folder: str) -> Any:
    if not isinstance(entry, dict):
        return entry
    return {**entry, **{key: _rebase_paths(entry[key], folder) for key in keys if entry.get(key) is not None}}


def _rebase_paths(value: Any, folder: str) -> Any:
    """Rebase a path, a list of paths, or maps with a `path` key."""
    if isinstance(value, list):
        return [_rebase_paths(item, folder) for item in value]
    return (
        {**value, "path": _rebase_path(value.get("path"), folder)}
        if isinstance(value, dict)
        else _rebase_path(value, folder)
    )


def _rebase_volume(value: Any, folder: str) -> Any:
    if isinstance(value, dict):
        bound = value.get("type") == "bind" and value.get("source") is not None
        return {**value, "source": _rebase_path(value["source"], folder)} if bound else value
    return _rebase_path(value, folder) if isinstance(value, str) and value.startswith(".") else value


def _rebase_path(value: Any, folder: str) -> Any:
    if not isinstance(value, str) or value.startswith(("/", "~")) or not is_local_context(value) or folder == ".":
        return value
    path, colon, rest = value.partition(":")
    moved = os.path.normpath(os.path.join(folder, path))
    return f"{moved if moved.startswith('..') else f'./{moved}'}{colon}{rest}"
