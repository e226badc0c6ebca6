"""Converts the settings that have several spellings to the one that is validated and stored."""

from __future__ import annotations

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import ServiceSpec
from common.model.service import Canary
from common.model.shared import Mount
from common.notation.renamed import MOUNT_LABELS, SERVICE_LABELS
from common.web.service_routes import with_normalized_redirects


def normalize_spelling(spec: ServiceSpec, previous: ServiceSpec) -> ServiceSpec:
    """`spec` replaces `previous`. Raises InvalidArgument."""
    return replace(
        _with_stored_labels(spec, previous),
        canary=None if spec.canary == Canary() else spec.canary,
        web=[*map(with_normalized_redirects, spec.web)],
    )


def _with_stored_labels(spec: ServiceSpec, previous: ServiceSpec) -> ServiceSpec:
    """Return `spec` with renamed labels under their old names. Raises InvalidArgument if a label has both spellings.

    `docker service update --label-add` sends the stored labels back along with the new label. So if the old spelling is unchanged from
    `previous`, the new spelling wins instead of causing an error.
    """
    superseded = {old for name in spec.labels if (old := SERVICE_LABELS.old_name(name)) != name}
    labels = {
        name: value
        for name, value in spec.labels.items()
        if name not in superseded or previous.labels.get(name) != value
    }
    try:
        spec = replace(spec, labels=SERVICE_LABELS.with_old_keys(labels))
    except ValueError as error:
        raise InvalidArgument(f"invalid service labels: {error}") from None
    if (container := spec.task_template.container_spec) is None:
        return spec
    container = replace(container, mounts=[*map(_with_stored_mount_labels, container.mounts)])
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def _with_stored_mount_labels(mount: Mount) -> Mount:
    if (options := mount.volume_options) is None:
        return mount
    try:
        return replace(mount, volume_options=replace(options, labels=MOUNT_LABELS.with_old_keys(options.labels)))
    except ValueError as error:
        raise InvalidArgument(f"invalid mount {mount.target}: {error}") from None
