"""The child process that reads a compose file for the daemon: `python -m worker.projects.reading '{"parent": pid, "folder": …}'`.

Whoever writes the file names others here, by paths and links. So the process sees the file's folder alone, as a user who owns nothing.
One answer goes to standard output, as worker/images/child.py has it.
"""

from __future__ import annotations

import codecs
import csv
import difflib
import ipaddress
import json
import os
import resource
import signal
import sys
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
import yaml

import common.masking
from common import textfiles
from common.compose.faults import ComposeError
from common.compose.project import translate_project
from common.composefile.contents import read_contents
from common.composefile.dotenv import read_dotenv
from common.composefile.folders import first_relative_source
from common.composefile.load import Compose, load_compose
from common.composefile.normalize import apply_profiles, legacy_services, normalize_project
from common.errors import InvalidArgument
from common.model import Deployment
from worker.runtime.syscalls import die_with_parent

_UNPRIVILEGED_ID = 65534
_PRELOADED_MODULES = (
    csv,
    difflib,
    ipaddress,
    yaml,
    common.masking,
    textfiles,
)  # what functions import once they need it
_PRELOADED_ENCODINGS = ("utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be", "idna", "punycode")


def read_project(path: str, stack: str) -> Deployment:
    """What `shoal up` would send, without its images' digests. Raises InvalidArgument with each fault's place in the file."""
    beside = os.path.join(os.path.dirname(path), ".env")
    env = read_dotenv(beside, {}) if os.path.isfile(beside) else {}
    compose = load_compose([path], {**env, "COMPOSE_PROJECT_NAME": stack}, as_project=True)
    try:
        compose, inactive = apply_profiles(compose, env.get("COMPOSE_PROFILES", ""))
        if not compose["services"]:
            raise ComposeError(
                "services", "each has a profile, and COMPOSE_PROFILES in the .env beside the file names none of them"
            )
        _raise_errors([fault for name in compose["services"] for fault in _local_only_errors(name, compose)], compose)
        sections, files = normalize_project(compose), read_contents(compose)
    except ComposeError as fault:
        _raise_errors([fault], compose)
        raise
    services, before = (
        {name: _without_key(service, "profiles") for name, service in found.items()}
        for found in (sections["services"], legacy_services(compose, sections))
    )
    project = {section: dict(entries) for section, entries in sections.items()} | {"services": services}
    _raise_errors(translate_project(stack, project).faults, compose)
    held = {f"{section}.{name}": data for section, found in files.items() for name, data in found.items()}
    return Deployment(project=project, contents=held, before=before, inactive=inactive, notes=compose.warnings)


def _raise_errors(faults: Sequence[ComposeError], compose: Compose) -> None:
    """Raises InvalidArgument where there are any."""
    if faults:
        raise InvalidArgument("\n".join(map(compose.format_error, faults)))


def _local_only_errors(name: str, compose: Compose) -> Iterator[ComposeError]:
    """What only a machine with the files can do."""
    if compose["services"][name].get("build"):
        yield ComposeError(
            f"services.{name}.build",
            "the cluster builds no images itself: `shoal up` does, or build and push the image elsewhere, and name it by image",
        )
    if folder := first_relative_source(name, compose):
        yield ComposeError(
            f"services.{name}.volumes",
            f"{folder} is a folder beside the file, which no node has: use configs, or a volume",
        )


def _without_key(service: dict[str, Any], key: str) -> dict[str, Any]:
    return {name: value for name, value in service.items() if name != key}


def _confine(folder: str) -> None:
    """From here on there is nothing but the folder. No module may be loaded any more, Python's or the C library's: it would be
    the repository's."""
    for name in _PRELOADED_ENCODINGS:
        codecs.lookup(name)
    sys.modules["pwd"] = None  # type: ignore[assignment]  # by which "~name" is looked up
    sys.meta_path.clear()
    os.chroot(folder)
    os.chdir("/")
    os.setgroups([])
    os.setresgid(_UNPRIVILEGED_ID, _UNPRIVILEGED_ID, _UNPRIVILEGED_ID)
    os.setresuid(_UNPRIVILEGED_ID, _UNPRIVILEGED_ID, _UNPRIVILEGED_ID)


def _encode_error(message: str) -> bytes:
    return msgspec.json.encode({"error": InvalidArgument.code, "message": message})


def main() -> int:
    job = json.loads(sys.argv[1])
    die_with_parent(signal.SIGKILL)
    if os.getppid() != job["parent"]:
        return 1  # the daemon died before the line above took hold
    resource.setrlimit(resource.RLIMIT_AS, (job["memory"], job["memory"]))
    _confine(job["folder"])
    die_with_parent(signal.SIGKILL)  # another user's process has to ask anew
    try:
        answer = b'{"ok":' + msgspec.json.encode(read_project(job["path"].lstrip("/"), job["stack"])) + b"}"
    except InvalidArgument as error:
        answer = _encode_error(error.message)
    except MemoryError:
        answer = _encode_error(
            f"reading {job['path']} takes more than {job['memory'] >> 20} MiB of memory: make the file smaller"
        )
    sys.stdout.buffer.write(answer)
    return 0


if __name__ == "__main__":
    sys.exit(main())
