"""Declares the multi-valued options from one table: --X for `create`, and --X-add and --X-rm for `update`.

Each value is parsed into spec items. A new item replaces any existing item with the same key. `--X-rm VALUE` removes the items that
match VALUE.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import click

from cli.flags.field import Decorator, option_group, set_dotted_path
from cli.flags.types import OptionValueType
from cli.service.scalars import CONTAINER_SPEC
from common.notation import service as parsers
from common.notation.devices import parse_ulimit
from common.notation.mounts import parse_mount
from common.notation.pairs import parse_key_value, parse_label
from common.notation.renamed import MOUNT_LABELS, NO_RENAMES, SERVICE_LABELS, RenamedKeys
from common.notation.web import parse_web_flag

Item = Any


class SpecListOption(NamedTuple):
    """Describes an option that edits a list in the spec.

    `parse` turns one value into items, `key` identifies an item, and `matches(item, text)` selects the items that --X-rm removes.
    """

    flag: str
    path: str
    parse: Callable[[str], Sequence[Item]]
    key: Callable[[Item], str]
    matches: Callable[[Item, str], bool]
    help: str
    short: str = ""

    @property
    def name(self) -> str:
        return self.flag.replace("-", "_")

    def change(self, spec: dict[str, Any], added: Sequence[Sequence[Item]], removed: Sequence[str] = ()) -> None:
        """Apply removals and then additions to `spec`, in place."""
        remaining = [
            i for i in get_dotted_path(spec, self.path) or [] if not any(self.matches(i, text) for text in removed)
        ]
        new = {self.key(item): item for items in added for item in items}
        items = [i for i in remaining if self.key(i) not in new] + list(new.values())
        if added or removed:
            set_dotted_path(spec, self.path, items)


def get_dotted_path(spec: dict[str, Any], path: str) -> Any:
    """Return the value at a dotted path, or None if any component is missing."""
    value: Any = spec
    for name in path.split("."):
        value = (value or {}).get(name)
    return value


def _string_list_option(
    flag: str, path: str, help: str, parse: Callable[[str], str] = str, short: str = ""
) -> SpecListOption:
    return SpecListOption(flag, path, lambda text: [parse(text)], str, lambda item, text: item == text, help, short)


def _variable_name(item: str) -> str:
    return item.partition("=")[0]


def _port_matches(port: dict[str, Any], text: str) -> bool:
    """Match a port against "80", "80/udp", "8080:80" or the long form, by target port and protocol (default tcp)."""
    if text.partition("/")[0].isdigit():
        target, _, protocol = text.partition("/")
        return bool(port["TargetPort"] == int(target) and port.get("Protocol", "tcp") == (protocol or "tcp"))
    return any(
        port["TargetPort"] == w["TargetPort"] and port.get("Protocol", "tcp") == w["Protocol"]
        for w in parsers.parse_service_ports(text)
    )


def _host_matches(item: str, text: str) -> bool:
    ip, _, name = item.partition(" ")
    host, _, address = text.partition(":")
    return name == host and (not address or address == ip)


def _resource_kind(item: dict[str, Any]) -> str:
    return str(next(iter(item.values()))["Kind"])


def _parse_service_mount(text: str) -> list[Item]:
    mount = parse_mount(text)
    if labels := get_dotted_path(mount, "VolumeOptions.Labels"):
        for name in labels:
            MOUNT_LABELS.check_current(name)
        mount["VolumeOptions"]["Labels"] = MOUNT_LABELS.with_old_keys(labels)
    return [mount]


def _parse_service_label(text: str) -> tuple[str, str]:
    name, value = parse_label(text)
    SERVICE_LABELS.check_current(name)
    return name, value


def _file_reference_option(flag: str, kind: str) -> SpecListOption:
    """Describe the --secret or --config option. cli/service/references.py fills in the IDs later."""

    def parse(text: str) -> list[Item]:
        reference = parsers.parse_secret_or_config_flag(text)
        return [{f"{kind}Name": reference["Name"], "File": reference["File"]}]

    return SpecListOption(
        flag,
        f"{CONTAINER_SPEC}.{kind}s",
        parse,
        lambda item: (item.get("File") or {}).get("Name") or item[f"{kind}Name"],
        lambda item, text: item[f"{kind}Name"] == text,
        f"{kind} to expose to the service: NAME or source=NAME,target=PATH,mode=0400",
    )


LIST_OPTIONS = (
    _file_reference_option("config", "Config"),
    _string_list_option(
        "constraint", "TaskTemplate.Placement.Constraints", "Placement constraint (e.g. node.labels.zone==a)"
    ),
    _string_list_option("dns", f"{CONTAINER_SPEC}.DNSConfig.Nameservers", "DNS server"),
    _string_list_option("dns-option", f"{CONTAINER_SPEC}.DNSConfig.Options", "DNS option"),
    _string_list_option("dns-search", f"{CONTAINER_SPEC}.DNSConfig.Search", "DNS search domain"),
    SpecListOption(
        "env",
        f"{CONTAINER_SPEC}.Env",
        lambda text: [text],
        _variable_name,
        lambda item, text: _variable_name(item) == text,
        "Environment variable, NAME[=VALUE]",
        "-e",
    ),
    SpecListOption(
        "generic-resource",
        "TaskTemplate.Resources.Reservations.GenericResources",
        lambda text: [parsers.parse_generic_resource(text)],
        _resource_kind,
        lambda item, text: _resource_kind(item) == text,
        "Generic resource to reserve, as name=count",
    ),
    _string_list_option("group", f"{CONTAINER_SPEC}.Groups", "Supplementary user group"),
    SpecListOption(
        "host",
        f"{CONTAINER_SPEC}.Hosts",
        lambda text: [parsers.parse_service_extra_host(text)],
        str,
        _host_matches,
        "Host-to-IP mapping (NAME:ADDRESS)",
    ),
    SpecListOption(
        "mount",
        f"{CONTAINER_SPEC}.Mounts",
        _parse_service_mount,
        lambda item: str(item["Target"]),
        lambda item, text: item["Target"] == text,
        "Filesystem mount (e.g. type=volume,source=data,target=/data)",
    ),
    SpecListOption(
        "network",
        "TaskTemplate.Networks",
        lambda text: [parsers.parse_service_network(text)],
        lambda item: str(item["Target"]),
        lambda item, text: item["Target"] == text,
        "Network to connect to: NAME, or name=NAME,alias=A",
    ),
    SpecListOption(
        "placement-pref",
        "TaskTemplate.Placement.Preferences",
        lambda text: [parsers.parse_placement_preference(text)],
        lambda item: str(item["Spread"]["SpreadDescriptor"]),
        lambda item, text: f"spread={item['Spread']['SpreadDescriptor']}" == text,
        "Placement preference (e.g. spread=node.labels.zone)",
    ),
    SpecListOption(
        "publish",
        "EndpointSpec.Ports",
        parsers.parse_service_ports,
        lambda p: f"{p['TargetPort']}/{p.get('Protocol', 'tcp')}/{p.get('PublishedPort', 0)}",
        _port_matches,
        "Published port, as PORT:TARGET or published=8080,target=80,mode=host (also policy=local, proxy-protocol=v2)",
        "-p",
    ),
    _file_reference_option("secret", "Secret"),
    SpecListOption(
        "ulimit",
        f"{CONTAINER_SPEC}.Ulimits",
        lambda text: [parse_ulimit(text)],
        lambda item: str(item["Name"]),
        lambda item, text: item["Name"] == text,
        "Ulimit, as name=soft:hard",
    ),
    SpecListOption(
        "web",
        "Web",
        lambda text: [parse_web_flag(text)],
        lambda item: f"{item['Host']}{item.get('Path', '')}",
        lambda item, text: f"{item['Host']}{item.get('Path', '')}" == text,
        "HTTP route, as HOST[:PORT][/PATH] or address=HOST,port=PORT,strip; PORT is the tasks' port",
    ),
)


class SpecMapOption(NamedTuple):
    """Describes an option that edits a map in the spec, such as labels or sysctls."""

    flag: str
    path: str
    parse: Callable[[str], tuple[str, str]]
    help: str
    short: str = ""
    renames: RenamedKeys = NO_RENAMES

    @property
    def name(self) -> str:
        return self.flag.replace("-", "_")

    def change(self, spec: dict[str, Any], added: Sequence[tuple[str, str]], removed: Sequence[str] = ()) -> None:
        removed = [*map(self.renames.old_name, removed)]
        remaining = {k: v for k, v in (get_dotted_path(spec, self.path) or {}).items() if k not in removed}
        if added or removed:
            set_dotted_path(spec, self.path, None)
            set_dotted_path(spec, self.path, {**remaining, **self.renames.with_old_keys(dict(added))})


MAP_OPTIONS = (
    SpecMapOption("container-label", f"{CONTAINER_SPEC}.Labels", parse_label, "Container label, key=value"),
    SpecMapOption("label", "Labels", _parse_service_label, "Label, key=value", "-l", SERVICE_LABELS),
    SpecMapOption(
        "sysctl", f"{CONTAINER_SPEC}.Sysctls", parse_key_value, "Kernel parameter in the container, name=value"
    ),
)


def _declare_create_option(entry: SpecListOption | SpecMapOption) -> Decorator:
    names = (entry.short, f"--{entry.flag}") if entry.short else (f"--{entry.flag}",)
    return click.option(
        *names, entry.name, multiple=True, type=OptionValueType(entry.flag, entry.parse), help=entry.help
    )


def _declare_update_options(entry: SpecListOption | SpecMapOption) -> Decorator:
    value_type = OptionValueType(entry.flag, entry.parse)
    return option_group(
        click.option(f"--{entry.flag}-add", multiple=True, type=value_type, help=f"Add or replace: {entry.help}"),
        click.option(
            f"--{entry.flag}-rm", multiple=True, help=f"Remove an entry set with --{entry.flag} or --{entry.flag}-add"
        ),
    )


create_options: Decorator = option_group(*(_declare_create_option(entry) for entry in (*LIST_OPTIONS, *MAP_OPTIONS)))
update_options: Decorator = option_group(*(_declare_update_options(entry) for entry in (*LIST_OPTIONS, *MAP_OPTIONS)))
