"""Builds the JSON Schema for Shoal's compose extensions. docs/generate.py writes it to docs/reference/.

The keys come from the parsers' tables. This module adds a description and a value type to each, and fails if one is missing.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from common.compose import extensions, schedule, service, volume_options
from common.composefile.project_paths import MOVE_SETTINGS, MOVED_FROM, REPLACES
from common.model.service import CONTINUE, OVERLAPS, REPLACE
from common.model.shared import EMPTY_ALLOWED
from common.notation import autoscale, backups, units, web
from common.notation.rollouts import APPROVE
from common.project_paths import DATA, FILES, SEED
from common.specs import route_checks
from common.specs.volume_labels import MAX_VOLUME_REPLICAS

Schema = dict[str, Any]


def _ref(name: str) -> Schema:
    return {"$ref": f"#/definitions/{name}"}


def _any_of(*schemas: Schema) -> Schema:
    return {"anyOf": [*schemas]}


def _matching(pattern: str) -> Schema:
    return {"type": "string", "pattern": f"^(?:{pattern})$"}


def _value(*schemas: Schema) -> Schema:
    """Accept one of `schemas`, or a value that is empty or contains a variable."""
    return _any_of(*schemas, _ref("unresolved"))


def _choice(choices: Iterable[str]) -> Schema:
    return _value({"enum": [*filter(None, choices)]})


def _count(minimum: int, maximum: int) -> Schema:
    return _value({"type": "integer", "minimum": minimum, "maximum": maximum}, _matching(r"\d+"))


def _ignoring_case(words: Iterable[str]) -> str:
    return "|".join("".join(f"[{c}{c.upper()}]" if c.isalpha() else c for c in word) for word in words)


_TEXT, _BOOLEAN, _NUMBER, _DURATION, _STRINGS = map(_ref, ("text", "boolean", "number", "duration", "strings"))
_VALUE_TYPES = {
    "unresolved": _any_of({"type": "null"}, {"type": "string", "pattern": r"\$[{A-Za-z_]"}),
    "text": {"type": ["string", "number", "boolean", "null"]},
    "boolean": _value(
        {"type": "boolean"},
        {"type": "integer", "minimum": 0, "maximum": 1},
        _matching(_ignoring_case(("true", "false", "yes", "no", "y", "n", "on", "off", "1", "0", ""))),
    ),
    "number": _value({"type": "integer", "minimum": 0}, _matching(r"\d+")),
    "duration": _value(_matching(rf"\+?(?:0|(?:{units.DURATION_PART})+)"), {"const": 0}),
    "size": _value({"type": "number"}, _matching(r"\d+(?:\.\d+)?\s*[kmgtpKMGTP]?[iI]?[bB]?")),
    "strings": _any_of(_TEXT, {"type": "array", "items": _TEXT}),
    "pairs": _any_of({"type": ["object", "null"], "additionalProperties": _TEXT}, {"type": "array", "items": _TEXT}),
}


def _properties(keys: Collection[str], details: Mapping[str, tuple[str, Schema]]) -> Schema:
    """Describe the parser's `keys`. `details` holds each key's description and value type."""
    if mismatched := {*keys} ^ {*details}:
        raise LookupError(f"docs/schema.py and the parser disagree about the keys {sorted(mismatched)}: update it")
    # Draft 7 ignores the siblings of $ref, so the value type is nested.
    properties: Schema = {key: {"description": details[key][0], "allOf": [details[key][1]]} for key in keys}
    return {"properties": properties}


def _map(keys: Collection[str], details: Mapping[str, tuple[str, Schema]]) -> Schema:
    """Describe a map that has only the parser's `keys` and keys that start with `x-`."""
    return {
        "type": ["object", "null"],
        **_properties(keys, details),
        "patternProperties": {"^x-": {}},
        "additionalProperties": False,
    }


def _or_string(schema: Schema) -> Schema:
    """Extend a map's schema to its string form. A list of types gives editors more precise errors than anyOf does."""
    return {**schema, "type": [*schema["type"], "string"]}


_ROUTE_DESCRIPTIONS = {
    "address": "The hostname, with the task port and a path if needed: HOST[:PORT][/PATH]. Prefix http:// to disable HTTPS.",
    "port": "The port that the tasks listen on. Optional if the image exposes only one.",
    "tls": "off serves only HTTP, both serves HTTP and HTTPS without a redirect, and passthrough leaves TLS to the tasks.",
    "protocol": "The protocol that the proxy uses to reach the tasks. The default is HTTP/1.1; gRPC needs h2c.",
    "certificate": "The name of a secret with your own certificate chain and key, in PEM format.",
    "exact": "Match only this path, not the paths below it.",
    "string_prefix": "Also match within a path segment, so that /api covers /api-docs.",
    "strip": "Remove the route's path prefix before forwarding a request.",
    "weight": "This service's share of the requests, if several services have the same route.",
    "redirect": "A URL to redirect clients to, instead of forwarding requests to the tasks.",
    "redirect_permanent": "Redirect with status 308 instead of 307.",
    "redirect_from": "Other hostnames that redirect to this route, such as www.example.com.",
    "headers": "Headers to set in responses. An empty value removes the header.",
    "request_headers": "Headers to set in requests to the tasks. An empty value removes the header.",
    "hsts": "Send Strict-Transport-Security, so that browsers use only HTTPS for this hostname for one year.",
    "cors_origins": "The origins whose scripts may call this route, such as https://app.example.com, or *. Enables CORS.",
    "cors_methods": "The methods that other origins may use. The default is all.",
    "cors_headers": "The request headers that other origins may send. The default is all.",
    "cors_expose_headers": "The response headers that scripts of other origins may read.",
    "cors_credentials": "Let other origins send cookies and credentials.",
    "cors_max_age": "How long browsers may cache a preflight response.",
    "basic_auth_secret": "The name of a secret in htpasswd format. Requires HTTP basic authentication.",
    "basic_auth_users": "NAME:HASH lines in htpasswd format. Requires HTTP basic authentication.",
    "basic_auth_header": "A request header that receives the name of the authenticated user.",
    "forward_auth": "The URL of an authentication service. A request is allowed if that service responds with 2xx.",
    "allow": "The networks that clients may connect from, in CIDR notation.",
    "deny": "The networks whose clients are rejected, in CIDR notation. Takes precedence over allow.",
    "client_ca": "The name of a secret with CA certificates in PEM format. Requires a client certificate from one of them.",
    "rate": "The rate limit for each client on each node, such as 20/s or 100/m.",
    "max_body": "The maximum size of a request body, such as 10m.",
    "timeout": "How long to wait for a task's response. The default is 5m, or 24h for event streams and gRPC.",
    "compress": "Compress responses for clients that support it.",
    "sticky": "Route each client to the same task.",
    "error_pages": "Custom error pages: the name of a config for each HTTP status, such as {503: sorry}.",
    "maintenance": "Respond to every request with status 503.",
    "proxy_protocol": "Send the client's address to the tasks with this version of the PROXY protocol.",
    "hostnames_from": "A URL of this service that lists more hostnames to serve, such as your customers' domains.",
    "haproxy_config": "HAProxy configuration lines for the service's backend. Requires the admin role.",
}
_ROUTE_VALUE_TYPES = {
    web.TEXT: _TEXT,
    web.BOOLEAN: _BOOLEAN,
    web.NUMBER: _NUMBER,
    web.SIZE: _ref("size"),
    web.DURATION: _DURATION,
    web.STRING_LIST: _STRINGS,
    web.PAIRS: _ref("pairs"),
    web.LINES: _STRINGS,
}


def _route() -> Schema:
    types = {
        "address": {"type": "string"},
        **{key: _ROUTE_VALUE_TYPES[kind] for key, (_, kind) in web.ROUTE_SETTINGS.items()},
        **{key: _choice(choices) for key, choices in route_checks.CHOICES.items()},
        "port": _count(0, route_checks.MAX_PORT),
        "rate": _value(_matching(route_checks.RATE.pattern)),
    }
    details = {key: (text, types.get(key, {})) for key, text in _ROUTE_DESCRIPTIONS.items()}
    return _or_string(_map(types, details))


def _schedule() -> Schema:
    details = {
        "cron": ("When the job runs, as a cron expression such as '0 3 * * *' or @daily.", _TEXT),
        "timezone": ("The time zone of the schedule, such as Europe/Berlin. The default is UTC.", _TEXT),
        "overlap": ("What to do if a run is due while another is active. The default is allow.", _choice(OVERLAPS)),
        "start_deadline": ("How late a missed run may start. By default there is no limit.", _DURATION),
    }
    return _or_string(_map(schedule.KEYS, details))


def _service_extension() -> Schema:
    # A route that is not in a list may omit its address, because an override file merges it with an earlier one.
    routes = {
        "if": {"type": "array"},
        "then": {"items": {"allOf": [_ref("route")], "required": ["address"]}},
        "else": _ref("route"),
    }
    details = {
        "web": ("The service's HTTPS routes: an address such as shop.example.com, a map, or a list of them.", routes),
        "schedule": ("Run the service as a job on a schedule: a cron expression, or a map.", _schedule()),
        "ordered_start": ("Start replicas one at a time, each after the previous one is healthy.", _BOOLEAN),
        "on_change": (
            "Update changed secrets and configs in running tasks and send this signal, such as SIGHUP.",
            _TEXT,
        ),
        "ready_timeout": ("How long a new task has to become ready.", _DURATION),
        "on_unhealthy": ("Whether a task that becomes unhealthy is replaced.", _choice((REPLACE, CONTINUE))),
    }
    return _map(extensions.SERVICE_EXTENSION_KEYS, details)


def _backup() -> Schema:
    count = _count(1, backups.MAX_RETAINED)
    periods = {
        "last": ("How many of the most recent backups to keep.", count),
        **{
            period: (f"How many {period} backups to keep.", count)
            for period in backups.RETENTION_PERIODS
            if period != "last"
        },
    }
    without_extensions: Schema = {"patternProperties": {}}
    details = {
        "to": ("The name of a backup target (shoal volume target add).", _TEXT),
        "every": ("The interval between backups. The default is 24h.", _DURATION),
        "keep": (
            "The retention policy, such as {last: 8, daily: 7, weekly: 4}.",
            _map(backups.RETENTION_PERIODS, periods) | without_extensions,
        ),
    }
    return _or_string(_map(backups.BACKUP_KEYS, details) | without_extensions)


def _volume_details() -> dict[str, tuple[str, Schema]]:
    return {
        "copies": ("The number of asynchronous replicas on other nodes.", _count(0, MAX_VOLUME_REPLICAS)),
        "every": ("The interval between syncs to the replicas. At least 1s. Default: 1s to 5s.", _DURATION),
        "failover_after": (
            "How long the volume's node may be unreachable before failover: at least 15s, or never.",
            _any_of(_DURATION, _choice(["never"])),
        ),
        "pause": ("Whether writing containers are frozen briefly to get a consistent copy. On by default.", _BOOLEAN),
        "pre_copy": ("A command that runs in each writing container before a copy or backup.", _STRINGS),
        "post_copy": ("A command that runs in each writing container after a copy or backup.", _STRINGS),
        "backup": ("Scheduled backups: a map, or a string such as 'offsite every=6h last=8 daily=7'.", _backup()),
        "empty": ("Let tasks start with an empty volume on another node, as for a cache.", _choice([EMPTY_ALLOWED])),
    }


def _volume_extension() -> Schema:
    replaces = ("The earlier volumes or paths without whose data this new volume may start.", _STRINGS)
    return _map((*volume_options.KEYS, REPLACES), {**_volume_details(), REPLACES: replaces})


def _project_paths() -> Schema:
    content = ("Whether the path is never sent, copied once, or kept up to date.", _choice([DATA, SEED, FILES]))
    details = {
        "content": content,
        MOVED_FROM: ("The earlier path whose volume this path keeps.", _TEXT),
        REPLACES: ("The earlier paths or volumes without whose data this path may start.", _STRINGS),
        **_volume_details(),
    }
    settings = _map(("content", *MOVE_SETTINGS, *volume_options.KEYS), details)
    return {
        "description": "Settings for the project's mounted paths, such as ./data.",
        "additionalProperties": settings,
    }


def _autoscale() -> Schema:
    percent = _any_of(_NUMBER, _matching(r"\d+%"))
    details = {
        "min": ("The minimum number of tasks. The default is 1.", _NUMBER),
        "max": ("The maximum number of tasks.", _NUMBER),
        "cpu": ("The target CPU usage, as a percentage of a task's reservation or limit, such as 70%.", percent),
        "memory": ("The target memory usage, as a percentage of a task's reservation or limit.", percent),
        "url": ("An HTTP URL that returns the load, as a number or as Prometheus metrics.", _TEXT),
        "metric": ("The Prometheus metric to read from the URL.", _TEXT),
        "per_task": ("The load that one task should handle.", _value({"type": "number"}, _matching(r"[\d.eE+-]+"))),
        "down_after": ("How long the load must stay low before scaling down. The default is 5m.", _DURATION),
    }
    return _map(autoscale.KEYS, details)


def _with_x_prefix(keys: Collection[str], details: Mapping[str, tuple[str, Schema]]) -> Schema:
    """Describe Shoal's keys in one of Docker's maps, where each may also be written with `x-`."""
    prefixed = {f"x-{key}": detail for key, detail in details.items()}
    return _properties([*keys, *(f"x-{key}" for key in keys)], {**details, **prefixed})


def _deploy() -> Schema:
    canary = {
        "canary": ("The number of tasks that an update replaces first.", _NUMBER),
        "promote_after": (
            "When the remaining tasks are updated: after this long without a failure, or on approval (the default).",
            _any_of({"const": APPROVE}, _DURATION),
        ),
    }
    scaling = {"autoscale": ("Scale the number of tasks with the load.", _ref("autoscale"))}
    deploy = _with_x_prefix(scaling, scaling)
    deploy["properties"]["update_config"] = _with_x_prefix(service.CANARY_FIELDS, canary)
    return deploy


def _section(properties: Schema) -> Schema:
    return {"patternProperties": {"^x-": {}}, "additionalProperties": {"properties": properties}}


def render_schema() -> str:
    key = extensions.EXTENSION_KEY
    schema = {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Shoal's extensions to compose files",
        "description": "Checks x-shoal and Shoal's keys under deploy, and allows all other keys. Generated by docs/generate.py.",
        "type": "object",
        "properties": {
            key: {"description": "Shoal's settings for the project.", "properties": {"paths": _project_paths()}},
            "services": _section(
                {key: {"description": "Shoal's settings for the service.", **_service_extension()}, "deploy": _deploy()}
            ),
            "volumes": _section({key: {"description": "Replication, failover and backups.", **_volume_extension()}}),
        },
        "definitions": {"route": _route(), "autoscale": _autoscale(), **_VALUE_TYPES},
    }
    return json.dumps(schema, indent=2) + "\n"
