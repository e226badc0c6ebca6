"""Formats a merged compose project for the `config` commands."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import yaml

from cli.compose.coerce import coerce_types
from common.composefile.interpolate import escape_dollars


def render_compose_sections(
    sections: Mapping[str, Any], *, name: str = "", interpolated: bool = True, as_json: bool = False
) -> str:
    document: Any = {key: section for key, section in sections.items() if section}
    if interpolated:
        document = escape_dollars(coerce_types(document))  # so that deploying the output does not interpolate again
    if name:
        document = {"name": name, **document}
    if as_json:
        return json.dumps(document, indent=2, ensure_ascii=False, default=str) + "\n"
    return str(yaml.safe_dump(document, sort_keys=False, allow_unicode=True))
