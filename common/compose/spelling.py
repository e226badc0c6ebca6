"""Converts a compose project between the old and the current spellings of renamed keys (common/notation/renamed.py).

Each file is converted to the current spelling before files are merged, so a later file overrides an earlier one in either
spelling. The project that is sent to managers and stored has the old spelling. Labels always get the old spelling, because
they are copied into specs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from common.compose.errors import ComposeError
from common.compose.override import YamlOverrideTag
from common.notation import renamed
from common.notation.renamed import RenamedKeys

Project = dict[str, Any]
_EACH_VALUE, _EACH_ITEM = "*", "[]"  # _EACH_ITEM also matches a single item that is not in a list
_KEYS_BY_PATH = {
    "volumes.*.x-shoal": renamed.VOLUME_KEYS,
    "services.*.x-shoal": renamed.SERVICE_KEYS,
    "services.*.x-shoal.web.[]": renamed.ROUTE_KEYS,
    "services.*.deploy.update_config": renamed.UPDATE_KEYS,
}
_LABELS_BY_PATH = {
    "volumes.*.labels": renamed.MOUNT_LABELS,
    "services.*.volumes.[].volume.labels": renamed.MOUNT_LABELS,
    "services.*.deploy.labels": renamed.SERVICE_LABELS,
}


def with_current_key_names(project: Mapping[str, Any]) -> Project:
    """Return a copy of `project` with current keys. Raises ComposeError if a map has both spellings of a key."""
    return _respell_project(project, RenamedKeys.current_name)


def with_legacy_key_names(project: Mapping[str, Any]) -> Project:
    """Return a copy of `project` with old keys. Raises ComposeError if a map has both spellings of a key."""
    return _respell_project(project, RenamedKeys.old_name)


def key_path_aliases(path: str) -> list[str]:
    """Return `path`, such as `volumes.data.x-shoal.failover_after`, followed by the other ways a file may spell it."""
    segments = path.split(".")
    spellings = (
        ".".join(spell(renames, segment) for segment in segments)
        for renames in _KEYS_BY_PATH.values()
        for spell in (RenamedKeys.old_name, RenamedKeys.current_name)
    )
    return [*dict.fromkeys((path, *spellings))]


def _respell_project(project: Mapping[str, Any], spell_key: Callable[[RenamedKeys, str], str]) -> Project:
    result = dict(project)
    for table, spell in ((_KEYS_BY_PATH, spell_key), (_LABELS_BY_PATH, RenamedKeys.old_name)):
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


def _respell_keys(renames: RenamedKeys, spell: Callable[[RenamedKeys, str], str], value: Any, where: str) -> Any:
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
