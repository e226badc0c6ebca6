"""Parses and validates an instruction's flags, such as `--from=build`. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from common.errors import InvalidArgument
from common.text.booleans import parse_bool
from common.text.suggest import closest_match
from worker.builder.dockerfile.instructions import DeferredRunMount, RunMount
from worker.builder.dockerfile.lines import split_words

_ALIASES = {"src": "source", "dst": "target", "destination": "target", "ro": "readonly", "rw": "readwrite"}
_COMMON_KEYS = {"type", "target", "readonly", "readwrite", "id"}
_OWNERSHIP_KEYS = {"mode", "uid", "gid"}
_KEYS_BY_MOUNT_TYPE = {
    "bind": _COMMON_KEYS | {"source", "from"},
    "cache": _COMMON_KEYS | _OWNERSHIP_KEYS | {"source", "from", "sharing"},
    "tmpfs": _COMMON_KEYS | {"source", "from", "size"},
    "secret": _COMMON_KEYS | _OWNERSHIP_KEYS | {"source", "required", "env"},
    "ssh": _COMMON_KEYS | _OWNERSHIP_KEYS | {"required"},
}
_BOOLEAN_KEYS = ("readonly", "readwrite", "required")
_ENUMERATED_KEYS = ("type", "sharing", *_BOOLEAN_KEYS)


class InstructionFlags:
    """Parses the flags at the start of `text`. `reject_unknown()` fails on any flag that was not consumed."""

    def __init__(self, keyword: str, text: str, escape: str) -> None:
        self._keyword = keyword
        self._remaining: list[tuple[str, str | None]] = []
        self._valid_names: list[str] = []
        while text.startswith("--"):
            word = split_words(text, escape)[0]
            text = text[len(word) :].lstrip()
            if word == "--":
                break
            name, equals, value = _unquote(word, escape)[2:].partition("=")
            self._remaining.append((name.lower(), value if equals else None))
        self.remainder = text

    def pop_all(self, name: str) -> list[str]:
        """Consume all values of a repeatable flag. Raises InvalidArgument if one has no value."""
        self._valid_names.append(name)
        values = [value for key, value in self._remaining if key == name]
        self._remaining = [(key, value) for key, value in self._remaining if key != name]
        if None in values:
            raise InvalidArgument(f"missing a value on flag: --{name}")
        return [value for value in values if value is not None]

    def pop_value(self, name: str) -> str:
        values = self.pop_all(name)
        if len(values) > 1:
            raise InvalidArgument(f"duplicate flag specified: --{name} for {self._keyword}")
        return values[0] if values else ""

    def pop_bool(self, name: str) -> bool | None:
        """Consume a boolean flag. Return None if it is absent."""
        self._remaining = [(key, "true" if key == name and value is None else value) for key, value in self._remaining]
        text = self.pop_value(name).lower()
        flag = parse_bool(text)
        if text and flag is None:
            raise InvalidArgument(f"expected boolean value for flag --{name}, got: {text}")
        return flag

    def reject_unknown(self) -> None:
        if self._remaining:
            name = self._remaining[0][0]
            suggestion = closest_match(name, self._valid_names)
            hint = f" (did you mean --{suggestion}?)" if suggestion else ""
            raise InvalidArgument(f"unknown flag: --{name} for {self._keyword}{hint}")


def _unquote(word: str, escape: str) -> str:
    """Remove quotes and escapes, leaving variables unexpanded."""
    result, quote, position = "", "", 0
    while position < len(word):
        char = word[position]
        position += 1
        if char == escape and quote != "'" and word[position : position + 1] in ('"', "'", escape, " "):
            result, position = result + word[position], position + 1
        elif char == quote:
            quote = ""
        elif char in "\"'" and not quote:
            quote = char
        else:
            result += char
    return result


def parse_run_mount(text: str, expand: Callable[[str], str] | None = None) -> RunMount:
    """Parse a mount. `expand` resolves variables in the options that have a fixed set of values."""
    options: dict[str, str | None] = {}
    for field in _split_fields(text):
        name, equals, value = field.partition("=")
        name = _ALIASES.get(name.lower(), name.lower())
        if not equals and name not in _BOOLEAN_KEYS:
            raise InvalidArgument(f"invalid field '{field}' must be a key=value pair in --mount={text}")
        options[name] = value if equals else None

    for name in _ENUMERATED_KEYS:
        if "$" in (value := options.get(name) or ""):
            if expand is None:
                return DeferredRunMount(text=text, origin=options.get("from") or "")
            options[name] = expand(value)

    kind = (options.get("type") or "bind").lower()
    if kind not in _KEYS_BY_MOUNT_TYPE:
        raise InvalidArgument(f"unsupported mount type {kind!r}: use bind, cache, tmpfs, secret or ssh")
    if unknown := sorted(set(options) - _KEYS_BY_MOUNT_TYPE[kind]):
        raise InvalidArgument(f"unexpected key '{unknown[0]}' for mount type '{kind}'")
    return _build_mount(kind, options, text)


def _build_mount(kind: str, options: Mapping[str, str | None], text: str) -> RunMount:
    source = options.get("source") or ""
    id = options.get("id") or ""
    if kind == "secret" and source and id:
        raise InvalidArgument(f"invalid --mount={text}: a secret mount cannot have both id and source")
    mount = RunMount(
        kind=kind,
        source="" if kind == "secret" else source,
        target=options.get("target") or "",
        origin="" if kind == "tmpfs" else options.get("from") or "",
        id=id or (source if kind == "secret" else ""),
        read_only=_read_only(options),
        sharing=(options.get("sharing") or "shared").lower(),
        required=_bool_option(options, "required"),
        env=options.get("env"),
        mode=options.get("mode") or "",
        uid=options.get("uid") or "",
        gid=options.get("gid") or "",
        size=options.get("size") or "",
    )
    _check_mount(mount)
    return mount


def _check_mount(mount: RunMount) -> None:
    if mount.sharing not in ("shared", "private", "locked"):
        raise InvalidArgument(f"unsupported sharing value {mount.sharing!r}: use shared, private or locked")
    if "$" in mount.origin:
        raise InvalidArgument("'from' doesn't support variable expansion, define alias stage instead")
    if mount.kind == "secret" and not (mount.id or mount.target):
        raise InvalidArgument("a secret mount requires an id or a target")


def _read_only(options: Mapping[str, str | None]) -> bool | None:
    if "readonly" in options:
        return _bool_option(options, "readonly")
    return not _bool_option(options, "readwrite") if "readwrite" in options else None


def _bool_option(options: Mapping[str, str | None], name: str) -> bool:
    if name not in options:
        return False
    text = (options[name] or "true").lower()
    flag = parse_bool(text)
    if flag is None:
        raise InvalidArgument(f"invalid value for {name}: {text}")
    return flag


def _split_fields(text: str) -> Sequence[str]:
    """Split on commas outside double quotes."""
    fields, field, quoted = [], "", False
    for char in text:
        if char == '"':
            quoted = not quoted
        elif char == "," and not quoted:
            fields.append(field)
            field = ""
        else:
            field += char
    return [part.strip() for part in [*fields, field]]
