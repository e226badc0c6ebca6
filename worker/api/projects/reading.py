"""Parses a compose file in a child process: `python -m worker.api.projects.reading '{"parent": pid, "folder": …}'`.

The file is untrusted and can refer to other files by path or symlink, so the process is chrooted to the project directory and
runs as an unprivileged user. It reads two lines of JSON from stdin: the deployed secrets and configs, and the stack's stored
variables. It writes one result to stdout, in the format of worker/images/child.py.
An error also has `problems`, a list of FileProblem.
"""

from __future__ import annotations

import codecs
import difflib  # noqa: F401  # for suggestions, which cannot import it after the chroot
import json
import os
import resource
import signal
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, cast

import msgspec

from common.compose.errors import ComposeError
from common.compose.names import is_external_resource
from common.compose.project import translate_project
from common.compose.variables import StoredVariables
from common.composefile.bind_mounts import first_relative_bind_source
from common.composefile.contents import SECTIONS, read_secrets_and_configs
from common.composefile.document import FileProblem, InvalidFile
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import apply_profiles, legacy_normalized_services, normalize_project
from common.composefile.preview_variables import check_preview_variables
from common.composefile.project_paths import find_project_paths
from common.composefile.project_variables import read_project_variables
from common.composefile.reader import ProjectFileReader
from common.composefile.templates import build_variable_templates
from common.errors import InvalidArgument
from common.model import Deployment
from common.model.stack import VariableTemplate
from common.protocol.editable_revision import EditableRevision, with_fixed_uses
from common.responses.variables import StoredVariablesJson
from worker.api.projects.job_types import ReadComposeJob
from worker.runtime.child_job import accept_job
from worker.runtime.syscalls import die_with_parent

_UNPRIVILEGED_ID = 65534
_PRELOADED_ENCODINGS = (
    *("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"),
    *("idna", "punycode"),
)


def read_compose_project(
    path: str, stack: str, deployed: Collection[str] = (), stored: Mapping[str, Any] = {}
) -> Deployment:
    """Return the deployment that `shoal up` would send, without image digests. Raises InvalidArgument with each error's location."""
    reader = ProjectFileReader()
    stored_variables = StoredVariables.from_json(cast(StoredVariablesJson, stored)) if stored else StoredVariables()
    variables = read_project_variables(reader, os.path.dirname(path), stored_variables, shell={})
    base = msgspec.convert(stored.get("Editable", {}), EditableRevision)
    layers = variables.layers._replace(dotenv={**variables.layers.dotenv, **base.defaults}, shell=base.overrides)
    variables = variables._replace(layers=layers, recorded_files=base.env_files)
    compose = load_compose([path], variables, compose_mode=True, name=stack, reader=reader)
    try:
        compose, inactive = apply_profiles(compose, compose.env.get("COMPOSE_PROFILES", ""))
        if not compose["services"]:
            raise ComposeError(
                "services",
                "no service is enabled: all services have profiles, and COMPOSE_PROFILES in the project's .env file selects none of them",
            )
        check_preview_variables(compose)
        _raise_errors([*_build_errors(compose), *_relative_path_errors(compose)], compose)
        find_project_paths(compose)  # rejects settings for paths, none of which is mounted
        kept = _find_kept_contents(compose, {*deployed})
        sections, files = normalize_project(compose), read_secrets_and_configs(compose, skip=kept)
    except ComposeError as error:
        _raise_errors([error], compose)
        raise
    services, before = (
        {name: _without_key(service, "profiles") for name, service in group.items()}
        for group in (sections["services"], legacy_normalized_services(compose, sections))
    )
    project = {section: dict(entries) for section, entries in sections.items()} | {"services": services}
    _raise_errors(translate_project(stack, project).errors, compose)
    contents = {f"{section}.{name}": data for section, group in files.items() for name, data in group.items()}
    notes = [f"{key} keeps its deployed content: to replace it, set `content` or use `shoal up`" for key in kept]
    return Deployment(
        project=project,
        contents=contents,
        keep_contents=kept,
        templates=_build_templates(compose, base, kept),
        legacy_services=before,
        inactive=inactive,
        is_edit="Editable" in stored,
        notes=[*compose.warnings, *notes],
    )


def _build_templates(
    compose: MergedComposeFiles, base: EditableRevision, kept: Collection[str]
) -> dict[str, VariableTemplate]:
    """Return the project's templates, with what only the edited revision `base` knows."""
    templates = msgspec.convert(build_variable_templates(compose), dict[str, VariableTemplate])
    _check_no_variable_split(templates, base)
    for where, original in base.templates.items():
        section, _, key = where.partition(".")
        if where in templates or key in compose.sections.get(section, {}):
            template = with_fixed_uses(
                templates.get(where, VariableTemplate()), original, compose.variables.layers.stored
            )
            templates[where] = msgspec.structs.replace(template, untracked=original.untracked and where in kept)
    return templates


def _check_no_variable_split(templates: Mapping[str, VariableTemplate], base: EditableRevision) -> None:
    """Raise InvalidArgument if a stored change would reach an `env_file`, while `${NAME}` keeps the value from the checkout."""
    kept = {pair for template in templates.values() for pair in template.values.items() - template.stored.items()}
    current = {file.name: file.stored for template in templates.values() for file in template.files}
    for file in (file for template in base.templates.values() for file in template.files):
        for name, value in ((file.local or {}) | file.stored).items():
            if (name, value) in kept and current.get(file.name, {}).get(name, value) != value:
                raise InvalidArgument(
                    f"{name} has changed in the stored {file.name}, but ${{{name}}} needs the project's files to follow: "
                    "deploy with `shoal up` or `shoal stack sync`, then edit that revision"
                )


def _find_kept_contents(compose: MergedComposeFiles, deployed: Collection[str]) -> list[str]:
    """Return the keys of the deployed secrets and configs whose data is neither in the compose file nor a stored variable."""
    entries = {f"{section}.{name}": entry for section in SECTIONS for name, entry in compose[section].items()}
    return [
        key
        for key, entry in entries.items()
        if key in deployed
        and entry.get("content") is None
        and not is_external_resource(entry, key)
        and str(entry.get("environment")) not in compose.variables.layers.stored
    ]


def _raise_errors(errors: Sequence[ComposeError], compose: MergedComposeFiles) -> None:
    if errors:
        raise InvalidFile(*map(compose.locate_error, errors))


def _build_errors(compose: MergedComposeFiles) -> Iterator[ComposeError]:
    for name, service in compose["services"].items():
        if service.get("build"):
            yield ComposeError(
                f"services.{name}.build",
                "the cluster cannot build images: deploy with `shoal up`, or build and push the image and reference it with `image`",
            )


def _relative_path_errors(compose: MergedComposeFiles) -> Iterator[ComposeError]:
    for name in compose["services"]:
        if source := first_relative_bind_source(name, compose):
            yield ComposeError(
                f"services.{name}.volumes",
                f"{source} is relative to the compose file and does not exist on the nodes: use a config or a volume",
            )


def _without_key(service: dict[str, Any], key: str) -> dict[str, Any]:
    return {name: value for name, value in service.items() if name != key}


def _confine(directory: str) -> None:
    """Chroot into `directory` and drop privileges.

    No Python or C library module may be loaded afterward, because it would come from the untrusted directory.
    """
    for name in _PRELOADED_ENCODINGS:
        codecs.lookup(name)
    sys.modules["pwd"] = None  # type: ignore[assignment]  # used to expand "~name"
    sys.meta_path.clear()
    os.chroot(directory)
    os.chdir("/")
    os.setgroups([])
    os.setresgid(_UNPRIVILEGED_ID, _UNPRIVILEGED_ID, _UNPRIVILEGED_ID)
    os.setresuid(_UNPRIVILEGED_ID, _UNPRIVILEGED_ID, _UNPRIVILEGED_ID)


def _encode_error(message: str, problems: Sequence[FileProblem] = ()) -> bytes:
    return msgspec.json.encode({"error": InvalidArgument.code, "message": message, "problems": problems})


def main() -> int:
    job: ReadComposeJob = accept_job()
    resource.setrlimit(resource.RLIMIT_AS, (job["memory"], job["memory"]))
    _confine(job["folder"])
    die_with_parent(signal.SIGKILL)  # changing the user clears the death signal
    try:
        deployed = json.loads(sys.stdin.buffer.readline() or b"[]")
        stored = json.loads(sys.stdin.buffer.readline() or b"{}")
        deployment = read_compose_project(job["path"].lstrip("/"), job["stack"], deployed, stored)
        result = msgspec.json.encode({"ok": deployment})
    except InvalidFile as error:
        result = _encode_error(error.message, error.problems)
    except InvalidArgument as error:
        result = _encode_error(error.message)
    except MemoryError:
        result = _encode_error(
            f"reading {job['path']} exceeds the memory limit of {job['memory'] >> 20} MiB: reduce the size of the file"
        )
    sys.stdout.buffer.write(result)
    return 0


if __name__ == "__main__":
    sys.exit(main())
