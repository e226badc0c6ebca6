"""Finds and converts the old spellings of renamed keys and labels (common/notation/renamed.py) in a compose project.

A project has one of three forms:

- Users write and see the current keys and labels.
- Clients send, and managers store, the old keys and labels.
- Translation and variable templates have the current keys and the old labels, because labels are copied into specs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from common.compose.errors import ComposeError
from common.compose.override import YamlOverrideTag
from common.notation import renamed
from common.notation.renamed import RenamedKeys

Project = dict[str, Any]
_Spell = Callable[[RenamedKeys, str], str]
_EACH_VALUE, _EACH_ITEM = "*", "[]"  # _EACH_ITEM also matches a single item that is not in a list
_KEYS_BY_PATH = {
    "volumes.*.x-shoal": renamed.VOLUME_KEYS,
    "x-shoal.paths.*": renamed.VOLUME_KEYS,
    "services.*.x-shoal": renamed.SERVICE_KEYS,
    "services.*.x-shoal.web.[]": renamed.ROUTE_KEYS,
    "services.*.deploy.update_config": renamed.UPDATE_KEYS,
}
_LABELS_BY_PATH = {
    "volumes.*.labels": renamed.MOUNT_LABELS,
    "services.*.volumes.[].volume.labels": renamed.MOUNT_LABELS,
    "services.*.deploy.labels": renamed.SERVICE_LABELS,
}


def find_old_spellings(document: Mapping[str, Any]) -> list[ComposeError]:
    """Return an error for each old key or label in a user's file."""
    errors: list[ComposeError] = []

    def collect(renames: RenamedKeys, value: Any, where: str) -> Any:
        for name, path in _list_names(value, where):
            if name in renames.current_by_old:
                errors.append(ComposeError(where, renames.describe_rename(name), at=path))
        return value

    for pattern, renames in (_KEYS_BY_PATH | _LABELS_BY_PATH).items():
        _convert_at(document, pattern.split("."), "", partial(collect, renames))
    return errors


def with_current_names(project: Mapping[str, Any]) -> Project:
    """Return a copy of `project` as users write it. Raises ComposeError if a map has two spellings of a key."""
    return _respell_project(project, RenamedKeys.current_name, RenamedKeys.current_name)


def with_current_key_names(project: Mapping[str, Any]) -> Project:
    """Return a copy of `project` with current keys and old labels. Raises ComposeError if a map has two spellings of a key."""
    return _respell_project(project, RenamedKeys.current_name, RenamedKeys.old_name)


def with_legacy_key_names(project: Mapping[str, Any]) -> Project:
    """Return a copy of `project` as it is stored. Raises ComposeError if a map has two spellings of a key."""
    return _respell_project(project, RenamedKeys.old_name, RenamedKeys.old_name)


def _list_names(value: Any, where: str) -> Iterator[tuple[str, str]]:
    """Yield the keys of a map, or of a list of KEY=VALUE strings, with their paths."""
    if isinstance(value, dict):
        for key in value:
            yield key, f"{where}.{key}"
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield str(item).partition("=")[0], f"{where}[{index}]"


def _respell_project(project: Mapping[str, Any], spell_key: _Spell, spell_label: _Spell) -> Project:
    result = dict(project)
    for table, spell in ((_KEYS_BY_PATH, spell_key), (_LABELS_BY_PATH, spell_label)):
        for path, renames in table.items():
            result = _convert_at(result, path.split("."), "", partial(_respell_keys, renames, spell))
    return result


def _convert_at(value: Any, path: Sequence[str], where: str, convert: Callable[[Any, str], Any]) -> Any:
    """Convert the values at `path`. Enclosing maps and lists are copied, because a YAML anchor may share them with other keys."""
    if isinstance(value, YamlOverrideTag):
        return YamlOverrideTag(_convert_at(value.value, path, where, convert))
    if not path:
        return convert(value, where)
    step, *rest = path
    if step == _EACH_ITEM and isinstance(value, list):
        return [_convert_at(item, rest, f"{where}[{index}]", convert) for index, item in enumerate(value)]
    if step == _EACH_ITEM:
        return _convert_at(value, rest, where, convert)
    if not isinstance(value, dict):
        return value
    keys = [key for key in value if step in (key, _EACH_VALUE)]
    return value | {key: _convert_at(value[key], rest, f"{where}.{key}" if where else key, convert) for key in keys}


def _respell_keys(renames: RenamedKeys, spell: _Spell, value: Any, where: str) -> Any:
    """Rename the keys of a map, or of a list of KEY=VALUE strings. Anything else is left for the parser to reject."""
    try:
        if isinstance(value, dict):
            renames.check_unambiguous(value)
            return {spell(renames, key): item for key, item in value.items()}
        if isinstance(value, list) and all(isinstance(item, str) for item in value):
            pairs = [item.partition("=") for item in value]
            renames.check_unambiguous(key for key, _, _ in pairs)
            return [f"{spell(renames, key)}{equals}{text}" for key, equals, text in pairs]
    except ValueError as error:
        raise ComposeError(where, str(error)) from None
    return value
