"""Records how a project uses its variables, so that the managers can apply other values without its files."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from common.compose.names import EXTENSION_KEY, Sections
from common.compose.spelling import with_current_key_names
from common.compose.variables import DOTENV, ENV_FILE_USE, PROJECT_TEMPLATE, SELECTION_VARIABLES
from common.composefile.dotenv import find_dotenv_references
from common.composefile.env_files import find_inherited_names, read_env_files
from common.composefile.load import MergedComposeFiles
from common.composefile.variable_uses import VariableUse, find_variable_uses

# The client reads files or resolves images for these keys of a service, or derives other keys from them.
_CLIENT_KEYS = (
    "build", "configs", "depends_on", "env_file", "image", "label_file", "links", "network_mode", "networks", "platform", "profiles",
    "pull_policy", "restart", "secrets", "security_opt", "volumes", "volumes_from",
)  # fmt: skip


def build_variable_templates(compose: MergedComposeFiles) -> dict[str, dict[str, Any]]:
    """Return the JSON form of `Deployment.templates`. Raises ComposeError."""
    uses: dict[str, list[VariableUse]] = defaultdict(list)
    uses[PROJECT_TEMPLATE].append(VariableUse(("the choice of files and profiles",), {*SELECTION_VARIABLES}))
    layers = compose.variables.layers
    overridden = layers.dotenv.keys() & layers.stored.keys()
    for path in compose.variables.files:
        references = find_dotenv_references(compose.reader.read_text(path), overridden)
        uses[PROJECT_TEMPLATE].append(VariableUse((ENV_FILE_USE,), references))
    for use in find_variable_uses(compose):
        uses[".".join(use.path[:2]) if len(use.path) > 1 else PROJECT_TEMPLATE].append(use)

    services = {f"services.{name}": name for name in compose["services"]}
    sources = with_current_key_names(compose.uninterpolated.sections)
    templates = {key: _build_template(compose, sources, uses[key]) for key in {*uses, *services}}
    for key, name in services.items():
        _add_env_files(templates[key], name, compose)
    return {key: {field: value for field, value in templates[key].items() if value != {}} for key in sorted(templates)}


def _build_template(compose: MergedComposeFiles, sources: Sections, uses: Sequence[VariableUse]) -> dict[str, Any]:
    settings = {}
    fixed: dict[str, str] = {}
    for path, used, *_ in uses:
        if _is_applied_by_managers(path):
            section, name, key = path[:3]
            settings[key] = sources[section][name][key]
        else:
            fixed |= dict.fromkeys(sorted(used), ".".join(path))

    layers = compose.variables.layers
    names = sorted({name for use in uses for name in use.names})
    return {
        "Settings": settings,
        "Fixed": fixed,
        "Values": {name: compose.env.get(name) for name in names},
        "Defaults": {name: layers.dotenv[name] for name in names if name in layers.dotenv},
        "Stored": {name: layers.stored[name] for name in names if name in layers.stored},
    }


def _is_applied_by_managers(path: Sequence[str]) -> bool:
    match path:
        case ["services", _, key, *_]:
            return key not in _CLIENT_KEYS
        case ["secrets" | "configs", _, key]:
            return key in ("content", "environment")
        case ["volumes", _, key]:
            return key == EXTENSION_KEY
    return False


def _add_env_files(template: dict[str, Any], service: str, compose: MergedComposeFiles) -> None:
    files = [*read_env_files(service, compose)]
    if files:
        template["Settings"]["environment"] = compose.uninterpolated.sections["services"][service].get("environment")

    template["Files"] = [
        {
            "Name": file.name,
            "Imported": file.is_imported,
            "Local": values if file.is_read or values else None,
            "Stored": file.stored,
        }
        for file, values in files
    ]
    can_inherit = any(not file.is_imported and file.name != DOTENV for file, _ in files)
    template["Inherited"] = sorted(find_inherited_names(service, compose)) if can_inherit else []
