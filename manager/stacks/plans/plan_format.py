"""Formats service changes for a plan: URLs, ports, volumes and environment variables appear in compose notation."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from common.model import PortConfig, Service, ServiceSpec
from common.model.service import ContainerSpec
from common.model.shared import Mount
from common.project_paths import CONTENT_NAME, display_path, is_files_image, path_of_volume, stack_of_project_volume
from common.projectfiles.path_history import original_path
from common.specs.project_mounts import mounted_image
from common.specs.volume_labels import PLACEMENT_LABELS
from manager.stacks.plans.spec_diff import FieldChange
from manager.state.images import cluster_credentials
from manager.state.web.served_routes import served_web_routes
from manager.store.base import StoreView

_WEB_FIELD = "x-shoal.web"
_SHORT_DIGEST_LENGTH = 8
# The scalar fields shown for a new service. The rest can be read in the compose file.
_NEW_SERVICE_FIELDS = ("image", "deploy.replicas", "deploy.update_config.canary", "deploy.update_config.then")


def describe_new_service(view: StoreView, spec: ServiceSpec, fields: Sequence[FieldChange]) -> list[FieldChange]:
    """Summarize a new service. Environment variables are listed by name only, because their values may be secret."""
    container = spec.task_template.container_spec or ContainerSpec()
    sections = {
        _WEB_FIELD: _route_urls(view, spec),
        "deploy.autoscale": [f"{spec.autoscale.min} to {spec.autoscale.max} tasks"] if spec.autoscale else [],
        "x-shoal.schedule": [f"{spec.schedule.cron} ({spec.schedule.timezone or 'UTC'})"] if spec.schedule else [],
        "ports": _format_ports(spec),
        "environment": [setting.partition("=")[0] for setting in container.env],
        "volumes": [*_format_mounts(spec).values()],
        "secrets": [secret.secret_name for secret in container.secrets],
        "configs": [config.config_name for config in container.configs],
    }
    summaries = [FieldChange(name=name, new=", ".join(texts)) for name, texts in sections.items() if texts]
    return [
        *(field for field in fields if field.name in _NEW_SERVICE_FIELDS),
        *summaries,
        *filter(_is_volume_setting, fields),
    ]


def describe_changed_service(
    view: StoreView, old: ServiceSpec, new: ServiceSpec, fields: Iterable[FieldChange]
) -> list[FieldChange]:
    before, after = (
        {
            _WEB_FIELD: ", ".join(_route_urls(view, spec)),
            "ports": ", ".join(_format_ports(spec)),
            **_format_mounts(spec),
        }
        for spec in (old, new)
    )
    diffs = [FieldChange(name=name, old=text, new=after.get(name, "")) for name, text in before.items()]
    diffs += [FieldChange(name=name, new=text) for name, text in after.items() if name not in before]
    changed = [diff for diff in diffs if diff.old != diff.new]
    prefixes = tuple(f"{diff.name}." for diff in changed)
    return [*(field for field in fields if _is_volume_setting(field) or not field.name.startswith(prefixes)), *changed]


def describe_registry_credentials(view: StoreView, old: Service | None, new: Service) -> list[FieldChange]:
    """List the cluster registry credentials of the service that are newly used or failing."""
    previous = cluster_credentials.credentials_for_service(view, old) if old else []
    notable = [a for a in cluster_credentials.credentials_for_service(view, new) if a.error or a not in previous]
    return (
        [FieldChange(name="registry account", new=", ".join(map(cluster_credentials.describe_credentials, notable)))]
        if notable
        else []
    )


def collapse_volume_fields(names: Iterable[str]) -> list[str]:
    short = ("volumes" if name.startswith("volumes.") else name for name in names)
    return [*dict.fromkeys(short)]


def _is_volume_setting(field: FieldChange) -> bool:
    """Return whether the field is a replication or backup setting of a mount."""
    return field.name.startswith("volumes.") and field.name.partition(".VolumeOptions.Labels.")[2] in PLACEMENT_LABELS


def _route_urls(view: StoreView, spec: ServiceSpec) -> list[str]:
    return [route.url for route in served_web_routes(view, spec)]


def _format_ports(spec: ServiceSpec) -> list[str]:
    return [*map(_format_port, spec.endpoint_spec.ports if spec.endpoint_spec else ())]


def _format_port(port: PortConfig) -> str:
    published = ":".join(filter(None, (port.host_ip, str(port.published_port or ""))))
    text = f"{published}:{port.target_port}" if published else str(port.target_port)
    protocol = "" if port.protocol == "tcp" else f"/{port.protocol}"
    return f"{text}{protocol}{' (host)' if port.publish_mode == 'host' and not port.host_ip else ''}"


def _format_mounts(spec: ServiceSpec) -> dict[str, str]:
    container = spec.task_template.container_spec or ContainerSpec()
    return {f"volumes.{mount.target}": _format_mount(mount) for mount in container.mounts}


def _format_mount(mount: Mount) -> str:
    return ":".join(filter(None, (_format_source(mount), mount.target, "ro" if mount.read_only else "")))


def _format_source(mount: Mount) -> str:
    """Show a project path as the compose file has it, followed by the start of its files' digest."""
    if mount.type == "tmpfs":
        return mount.type
    image = mounted_image(mount)
    name, _, digest = image.rpartition(":")[2].rpartition("-")
    version = f"@{digest[:_SHORT_DIGEST_LENGTH]}" if is_files_image(image) else ""
    path = path_of_volume(stack_of_project_volume(mount.source), mount.source)
    if path is not None and mount.volume_options:
        inner = mount.volume_options.subpath.removeprefix(CONTENT_NAME)
        return display_path(original_path(path)) + inner + version
    return name + version if version else mount.source
