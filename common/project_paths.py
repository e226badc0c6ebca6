"""Names and labels the volumes and images that stand in for a project's paths on a cluster (see common/projectfiles).

A project path is normalized and relative to the project directory, such as `data/db`, `../shared` or `.`, or starts with `~/`.
"""

from __future__ import annotations

import re

# Labels of a mount. Only the first is also applied to the volume.
PATH_KIND_LABEL = "shoal.project-path"
FILES_IMAGE_LABEL = "shoal.project-files"  # the image with the files that the volume receives
FILES_SUBPATH_LABEL = "shoal.project-files-subpath"  # where they are in that image, if it holds the whole project
CONTENT_POLICY_LABEL = "shoal.project-content"
DELIVERY_LABELS = (FILES_IMAGE_LABEL, FILES_SUBPATH_LABEL, CONTENT_POLICY_LABEL)

# Values of PATH_KIND_LABEL. A config file pins its services to a node only after the application has changed it.
DATA_PATH = "data"
CONFIG_FILE = "config-file"

# Content policies. Users write the last three as `content`.
AUTOMATIC = "auto"
DATA = "data"
SEED = "seed"
FILES = "files"

CONTENT_NAME = "content"  # the file or directory, in a volume or an image, that containers mount
FILES_REPOSITORY_SUFFIX = "/project-files"
STAGE_TAG_SUFFIX = ".stage"  # of the build stages in that repository (worker/builder/stage_images.py)
VOLUME_KEY_PREFIX = "path."

_SEPARATOR = ".."
# Whatever a volume name cannot hold, or would make ambiguous, becomes two dashes and a hexadecimal byte.
_NEEDS_ESCAPE = re.compile(rb"[^a-zA-Z0-9_.-]|\.(?=\.|$)|-(?![a-zA-Z0-9_])")
_ESCAPED_BYTE = re.compile(rb"--([0-9a-f]{2})")


def display_path(path: str) -> str:
    """Return a project path as users write it in a compose file."""
    is_complete = path.partition("/")[0] in (".", "..", "~")
    return path if is_complete else f"./{path}"


def path_below(ancestor: str, path: str) -> str | None:
    """Return `path` relative to `ancestor`, "" if they are equal, or None if it is not inside."""
    if path == ancestor:
        return ""
    if ancestor == ".":
        is_outside = path.partition("/")[0] in ("..", "~")
        return None if is_outside else path
    if not path.startswith(f"{ancestor}/"):
        return None
    relative = path.removeprefix(f"{ancestor}/")
    return None if relative.partition("/")[0] == ".." else relative


def volume_key(path: str) -> str:
    """Return the key of a path's volume in the deployed project, such as `path.data..db`."""
    if path == ".":
        return VOLUME_KEY_PREFIX
    components = path.encode(errors="surrogateescape").split(b"/")
    escaped = (_NEEDS_ESCAPE.sub(_escape_byte, component).decode() for component in components)
    return VOLUME_KEY_PREFIX + _SEPARATOR.join(escaped)


def project_volume_name(stack: str, path: str) -> str:
    return f"{stack}_{volume_key(path)}"


def path_of_volume(stack: str, name: str) -> str | None:
    """Return the project path whose data the volume holds, or None if the name is not that of a project volume."""
    prefix = f"{stack}_{VOLUME_KEY_PREFIX}"
    if not name.startswith(prefix):
        return None
    escaped = name.removeprefix(prefix).replace(_SEPARATOR, "/").encode()
    return _ESCAPED_BYTE.sub(_unescape_byte, escaped).decode(errors="replace") or "."


def stack_of_project_volume(name: str) -> str:
    """Return the stack in the name of a project volume, or "" for any other name. Stack names have no dots."""
    stack, separator, _ = name.partition(f"_{VOLUME_KEY_PREFIX}")
    return stack if separator else ""


def is_root_volume(name: str) -> bool:
    """Return whether the volume holds `.`, a whole project."""
    return path_of_volume(stack_of_project_volume(name), name) == "."


def root_volume_around(name: str) -> str:
    """Return the name for the stack's volume of `.`, or "" unless the named volume holds a path inside the project."""
    stack = stack_of_project_volume(name)
    path = path_of_volume(stack, name)
    if not path or not path_below(".", path) or ".." in path.split("/"):
        return ""
    return project_volume_name(stack, ".")


def _escape_byte(match: re.Match[bytes]) -> bytes:
    return b"--" + match[0].hex().encode()


def _unescape_byte(match: re.Match[bytes]) -> bytes:
    return bytes.fromhex(match[1].decode())


def files_repository(stack: str) -> str:
    return stack.lower() + FILES_REPOSITORY_SUFFIX


def is_files_repository(repository: str) -> bool:
    return repository.endswith(FILES_REPOSITORY_SUFFIX)


def is_files_image(image: str) -> bool:
    return is_files_repository(image.rpartition(":")[0])
