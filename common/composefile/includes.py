"""Resolves `extends` and `include` in compose files.

Paths in a referenced file are relative to that file, so they are rewritten to be relative to the referencing file.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import Any

from common.compose.build_contexts import is_local_build_context
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.names import SECTIONS
from common.compose.values import as_key_value_map, as_list, as_str, as_str_list
from common.composefile.budget import ComposeExpansionBudget
from common.composefile.dotenv import parse_dotenv
from common.composefile.merge import merge_compose_maps
from common.composefile.reader import ProjectFileReader
from common.limits import MAX_COMPOSE_DEPTH
from common.text.suggest import did_you_mean

_MAX_EXTENDS_CHAIN = 500  # keeps recursion within Python's stack
_CONTAINER_SECTIONS = ("services", "jobs")  # an entry extends one of its own section
Content = dict[str, Any]
DocumentReader = Callable[[str, Mapping[str, str]], list[Content]]  # returns a file's interpolated documents


class IncludeResolver:
    """Resolves the references of one file. `directory` is the base for its relative paths."""

    def __init__(
        self,
        read: DocumentReader,
        files: ProjectFileReader,
        env: Mapping[str, str],
        directory: str,
        budget: ComposeExpansionBudget,
        file_chain: tuple[str, ...] = (),
        *,
        allows_unresolved: bool = False,
    ) -> None:
        self._read, self._env, self._directory, self._budget, self._file_chain = (
            read,
            env,
            directory,
            budget,
            file_chain,
        )
        self._files = files
        self._allows_unresolved = allows_unresolved  # see parse_dotenv()
        self.env_files: dict[str, dict[str, str]] = {}  # the variables that included projects got from each file
        self.contents: dict[str, str] = {}  # by "secrets.NAME" or "configs.NAME", what only those files provide

    def resolve(self, content: Content) -> Content:
        """Return the document with `extends` and `include` resolved. Raises ComposeError, and any error from reading a file."""
        for section in _CONTAINER_SECTIONS:
            entries = content.get(section)
            if isinstance(entries, dict):
                cache: Content = {}
                resolved = {
                    name: self._resolve_extends(section, name, entry, entries, cache) for name, entry in entries.items()
                }
                content = {**content, section: resolved}
        included: Content = {}
        for index, entry in enumerate(as_list(content.get("include"), "include")):
            included = _merge_include(included, self._load_include(entry, f"include[{index}]"), f"include[{index}]")
        content = _override_included(content, included)
        return {key: value for key, value in content.items() if key != "include"}

    def _enter_file(self, path: str, where: str) -> tuple[str, tuple[str, ...]]:
        path = os.path.normpath(os.path.join(self._directory, os.path.expanduser(path)))
        if path in self._file_chain:
            raise ComposeError(where, f"circular reference to {path}")
        if len(self._file_chain) >= MAX_COMPOSE_DEPTH:
            raise ComposeError(where, f"include and extends are nested more than {MAX_COMPOSE_DEPTH} levels deep")
        return path, (*self._file_chain, path)

    def _load_include(self, entry: Any, where: str) -> Content:
        self._budget.add_include(where)
        config = entry if isinstance(entry, dict) else {"path": entry}
        config = check_compose_keys(config, ("path", "project_directory", "env_file"), where)
        paths = [self._enter_file(path, where)[0] for path in as_str_list(config.get("path"), f"{where}.path")]
        if not paths:
            raise ComposeError(where, "path is required", at=f"{where}.path")
        explicit = as_str(config.get("project_directory"), f"{where}.project_directory")
        directory = os.path.normpath(os.path.join(self._directory, explicit)) if explicit else os.path.dirname(paths[0])
        files = [
            os.path.join(self._directory, path) for path in as_str_list(config.get("env_file"), f"{where}.env_file")
        ]
        env: dict[str, str] = {}
        for file in files or filter(self._files.has_value_file, [os.path.join(directory, ".env")]):
            earlier = env
            text = self._files.read_text(file)
            env = earlier | parse_dotenv(
                text, file, self._env, earlier, budget=self._budget, allows_unresolved=self._allows_unresolved
            )
            self.env_files[file] = {name: value for name, value in env.items() if earlier.get(name) != value}
        env |= self._env
        merged: Content = {}
        for path in paths:
            chain = (*self._file_chain, path)
            resolver = IncludeResolver(
                self._read, self._files, env, directory, self._budget, chain, allows_unresolved=self._allows_unresolved
            )
            for content in self._read(path, env):
                merged = merge_compose_maps(merged, resolver.resolve(content))
            self.env_files |= resolver.env_files
            self.contents |= resolver.contents
        self._record_contents(merged, env)
        return _rebase_project(merged, os.path.relpath(directory, self._directory))

    def _record_contents(self, project: Content, env: Mapping[str, str]) -> None:
        """Keep the values out of the document, which is printed and stored."""
        for section in ("secrets", "configs"):
            entries = project.get(section)
            for name, entry in entries.items() if isinstance(entries, dict) else ():
                variable = entry.get("environment") if isinstance(entry, dict) else None
                if isinstance(variable, str) and variable in env and variable not in self._env:
                    self.contents[f"{section}.{name}"] = env[variable]

    def _resolve_extends(
        self, section: str, name: str, service: Any, services: Content, cache: Content, chain: tuple[str, ...] = ()
    ) -> Any:
        """Merge a service over the one it extends. `chain` holds the services of this document visited so far."""
        if not isinstance(service, dict) or service.get("extends") is None:
            return service
        if name in cache:
            return cache[name]
        where = f"{section}.{name}.extends"
        extends = service["extends"]
        extends = check_compose_keys(
            extends if isinstance(extends, dict) else {"service": extends}, ("service", "file"), where
        )
        base_name = as_str(extends.get("service"), f"{where}.service")
        if extends.get("file") is not None:
            base = self._load_base_service(section, base_name, as_str(extends["file"], f"{where}.file"), where)
        elif base_name in (*chain, name):
            raise ComposeError(where, f"circular reference: service {name} extends itself")
        elif base_name in services:
            if len(chain) >= _MAX_EXTENDS_CHAIN:
                raise ComposeError(where, f"the extends chain exceeds {_MAX_EXTENDS_CHAIN} services")
            base = self._resolve_extends(section, base_name, services[base_name], services, cache, (*chain, name))
        else:
            raise ComposeError(
                where, f"service {base_name!r} is not defined in this file{did_you_mean(base_name, services)}"
            )
        overrides = {key: value for key, value in service.items() if key != "extends"}
        cache[name] = merge_compose_maps({section: {name: base}}, {section: {name: overrides}})[section][name]
        self._budget.add_values(cache[name], where)
        return cache[name]

    def _load_base_service(self, section: str, name: str, file: str, where: str) -> Any:
        path, chain = self._enter_file(file, where)
        directory = os.path.dirname(path)
        resolver = IncludeResolver(self._read, self._files, self._env, directory, self._budget, chain)
        for content in self._read(path, self._env):
            services = content.get(section)
            if isinstance(services, dict) and isinstance(services.get(name), dict):
                service = resolver._resolve_extends(section, name, services[name], services, {})
                return _rebase_service(service, os.path.relpath(directory, self._directory))
        raise ComposeError(where, f"service {name!r} is not defined in {file}")


def _merge_include(content: Content, included: Content, where: str) -> Content:
    """Add an included project to the earlier ones. An object defined in two of them must have identical definitions."""
    merged = dict(content)
    for section in (*SECTIONS, "jobs"):
        existing, added = content.get(section) or {}, included.get(section) or {}
        if conflicts := [name for name in added if name in existing and added[name] != existing[name]]:
            raise ComposeError(
                where, f"{section}.{conflicts[0]} conflicts with a different definition in the included file"
            )
        if added:
            merged[section] = {**existing, **added}
    return merged


def _override_included(content: Content, included: Content) -> Content:
    """Add the included objects to a document, whose own definitions are merged over them."""
    merged = dict(content)
    for section, added in included.items():
        entries = {**require_compose_map(content.get(section), section)}
        for name, base in added.items():
            own = entries.setdefault(name, base)
            if own != base:
                del entries[name]  # it stays out after `!reset`
                entries |= merge_compose_maps({section: {name: base}}, {section: {name: own}}).get(section, {})
        merged[section] = entries
    return merged


def _rebase_project(content: Content, base: str) -> Content:
    containers = {
        section: {
            name: _rebase_service(entry, base)
            for name, entry in require_compose_map(content.get(section), section).items()
        }
        for section in _CONTAINER_SECTIONS
    }
    files = {
        section: {name: _rebase_keys(entry, ("file",), base) for name, entry in (content.get(section) or {}).items()}
        for section in ("secrets", "configs")
    }
    return {**content, **containers, **files}


def _rebase_service(service: Any, base: str) -> Any:
    """Return the service with `base` prepended to its relative paths."""
    if not isinstance(service, dict):
        return service
    rebased = _rebase_keys(service, ("env_file", "label_file"), base)
    if service.get("develop"):
        rebased["develop"] = _rebase_keys(service["develop"], ("watch",), base)
    if isinstance(hooks := service.get("pre_start"), list):
        rebased["pre_start"] = [_rebase_service(hook, base) for hook in hooks]
    if isinstance(volumes := service.get("volumes"), list):
        rebased["volumes"] = [_rebase_volume(volume, base) for volume in volumes]
    if isinstance(build := service.get("build"), str):
        rebased["build"] = _rebase_path(build, base)
    elif isinstance(build, dict):
        rebased["build"] = _rebase_build(build, base)
    return rebased


def _rebase_build(build: Content, base: str) -> Content:
    rebased = {**build, "context": _rebase_path(build.get("context") or ".", base)}
    for key in ("additional_contexts", "ssh"):
        if isinstance(value := build.get(key), dict | list):
            rebased[key] = {name: _rebase_path(path, base) for name, path in as_key_value_map(value, key).items()}
    return rebased


def _rebase_keys(entry: Any, keys: tuple[str, ...], base: str) -> Any:
    if not isinstance(entry, dict):
        return entry
    return {**entry, **{key: _rebase_paths(entry[key], base) for key in keys if entry.get(key) is not None}}


def _rebase_paths(value: Any, base: str) -> Any:
    """Rebase a path, a list of paths, or maps with a `path` key."""
    if isinstance(value, list):
        return [_rebase_paths(item, base) for item in value]
    return (
        {**value, "path": _rebase_path(value.get("path"), base)}
        if isinstance(value, dict)
        else _rebase_path(value, base)
    )


def _rebase_volume(value: Any, base: str) -> Any:
    if isinstance(value, dict):
        is_bind = value.get("type") == "bind" and value.get("source") is not None
        return {**value, "source": _rebase_path(value["source"], base)} if is_bind else value
    return _rebase_path(value, base) if isinstance(value, str) and value.startswith(".") else value


def _rebase_path(value: Any, base: str) -> Any:
    if not isinstance(value, str) or value.startswith(("/", "~")) or not is_local_build_context(value) or base == ".":
        return value
    if os.path.isabs(value):  # with a drive letter
        return value
    path, colon, rest = value.partition(":")
    rebased = os.path.normpath(os.path.join(base, path))
    return f"{rebased if rebased.startswith('..') else f'./{rebased}'}{colon}{rest}"
