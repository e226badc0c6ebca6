"""What people read of a service in a plan: ports, volumes and variables in one piece each, as compose files write them, and where it
is to be reached."""

from __future__ import annotations

from collections.abc import Iterable

from common.model import PortConfig, Service, ServiceSpec
from common.model.service import ContainerSpec
from common.model.shared import Mount
from common.webaddresses import addresses
from manager.stacks.fields import Field
from manager.state import logins
from manager.store.base import View

_WEB = "x-shoal.web"
# Of the plain fields: the file says the rest.
_OF_NEW = ("image", "deploy.replicas", "deploy.update_config.canary", "deploy.update_config.then")


def of_new(spec: ServiceSpec, fields: Iterable[Field]) -> list[Field]:
    """The most important of it. Variables by their names: what they hold may be secret."""
    container = spec.task_template.container_spec or ContainerSpec()
    pieces = {
        _WEB: _urls(spec),
        "deploy.autoscale": [f"{spec.autoscale.min} to {spec.autoscale.max} tasks"] if spec.autoscale else [],
        "x-shoal.schedule": [f"{spec.schedule.cron} ({spec.schedule.timezone or 'UTC'})"] if spec.schedule else [],
        "ports": _ports(spec),
        "environment": [setting.partition("=")[0] for setting in container.env],
        "volumes": [*_volumes(spec).values()],
        "secrets": [secret.secret_name for secret in container.secrets],
        "configs": [config.config_name for config in container.configs],
    }
    told = [Field(name=name, new=", ".join(texts)) for name, texts in pieces.items() if texts]
    return [*(field for field in fields if field.name in _OF_NEW), *told]


def of_changed(old: ServiceSpec, new: ServiceSpec, fields: Iterable[Field]) -> list[Field]:
    before, after = (
        {_WEB: ", ".join(_urls(spec)), "ports": ", ".join(_ports(spec)), **_volumes(spec)} for spec in (old, new)
    )
    pieces = [Field(name=name, old=text, new=after.get(name, "")) for name, text in before.items()]
    pieces += [Field(name=name, new=text) for name, text in after.items() if name not in before]
    changed = [piece for piece in pieces if piece.old != piece.new]
    told = tuple(f"{piece.name}." for piece in changed)
    return [*(field for field in fields if not field.name.startswith(told)), *changed]


def of_accounts(view: View, old: Service | None, new: Service) -> list[Field]:
    """The cluster's accounts that the service comes to use, and those of its that fail."""
    had = logins.of_service(view, old) if old else []
    news = [one for one in logins.of_service(view, new) if one.trouble or one not in had]
    return [Field(name="registry account", new=", ".join(map(logins.in_words, news)))] if news else []


def entries(names: Iterable[str]) -> list[str]:
    """Names of fields, but volumes as a whole."""
    short = ("volumes" if name.startswith("volumes.") else name for name in names)
    return [*dict.fromkeys(short)]


def _urls(spec: ServiceSpec) -> list[str]:
    return [address.url for address in addresses(spec)]


def _ports(spec: ServiceSpec) -> list[str]:
    return [*map(_port, spec.endpoint_spec.ports if spec.endpoint_spec else ())]


def _port(port: PortConfig) -> str:
    outside = ":".join(filter(None, (port.host_ip, str(port.published_port or ""))))
    text = f"{outside}:{port.target_port}" if outside else str(port.target_port)
    protocol = "" if port.protocol == "tcp" else f"/{port.protocol}"
    return f"{text}{protocol}{' (host)' if port.publish_mode == 'host' and not port.host_ip else ''}"


def _volumes(spec: ServiceSpec) -> dict[str, str]:
    container = spec.task_template.container_spec or ContainerSpec()
    return {f"volumes.{mount.target}": _volume(mount) for mount in container.mounts}


def _volume(mount: Mount) -> str:
    source = mount.type if mount.type == "tmpfs" else mount.source
    return ":".join(filter(None, (source, mount.target, "ro" if mount.read_only else "")))
