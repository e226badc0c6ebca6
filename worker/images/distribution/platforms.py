"""Parses and normalizes platforms such as "linux/arm64/v8", and selects the best match from an image index."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence

import msgspec

from common.errors import InvalidArgument, NotFound
from worker.images.config import ImageConfig

_ARCHITECTURE_ALIASES = {
    "x86_64": "amd64", "x86-64": "amd64", "aarch64": "arm64", "armhf": "arm", "armel": "arm", "armv7l": "arm",
    "armv6l": "arm", "i386": "386", "i686": "386", "loongarch64": "loong64",
}  # fmt: skip
_OTHER_ARCHITECTURES = ("mips", "mips64", "mips64le", "mipsle", "ppc64", "ppc64le", "riscv64", "s390x", "wasm")
_OS_ALIASES = {"macos": "darwin"}
_OPERATING_SYSTEMS = ("darwin", "freebsd", "linux", "windows")
_DEFAULT_VARIANTS = {"amd64": "v1", "arm64": "v8.0", "arm": "v7"}  # used if an image or user specifies none
_STRIP_SEPARATORS = str.maketrans("", "", "-_.")
_LOWEST_RANK = 99
_MIN_ARM_VERSION = 5
_MAX_VARIANT_LENGTH = 4  # longer variants are not parsed as versions


class Platform(msgspec.Struct, frozen=True, kw_only=True):
    """Represents the platform of an index entry. Unspecified fields are empty."""

    os: str = ""
    architecture: str = ""
    variant: str = ""
    os_version: str = msgspec.field(default="", name="os.version")

    def __str__(self) -> str:
        return "/".join(part for part in (self.os, self.architecture, self.variant) if part)


def parse_platform(text: str) -> Platform:
    """Parse `os`, `architecture` or `os/architecture[/variant]`. Raises InvalidArgument."""
    parts = text.lower().split("/")
    if len(parts) > 3:
        raise InvalidArgument(
            f"invalid platform {text!r}: expected OS/ARCH[/VARIANT], such as linux/amd64 or linux/arm/v7"
        )
    for number, part in enumerate(parts):
        if not part.translate(_STRIP_SEPARATORS).isalnum():
            component = "component" if number else "OS component"
            raise InvalidArgument(
                f"invalid platform {text!r}: {part!r} is an invalid {component}: expected a value such as linux/amd64"
            )
    parts[0] = _OS_ALIASES.get(parts[0], parts[0])
    if len(parts) == 1:
        parts = [parts[0], _host_architecture()] if parts[0] in _OPERATING_SYSTEMS else ["linux", parts[0]]
        if (
            parts[1] not in _ARCHITECTURE_ALIASES
            and parts[1] not in _ARCHITECTURE_ALIASES.values()
            and parts[1] not in _OTHER_ARCHITECTURES
        ):
            raise InvalidArgument(
                f"invalid platform {text!r}: unknown operating system or architecture: invalid argument"
            )
    architecture = _ARCHITECTURE_ALIASES.get(parts[1], parts[1])
    return Platform(os=parts[0], architecture=architecture, variant=parts[2] if len(parts) == 3 else "")


def host_platform() -> Platform:
    return Platform(os="linux", architecture=_host_architecture())


def best_platform_index(target: Platform, offered: Sequence[Platform]) -> int:
    """Return the index of the best match in `offered`. Raises NotFound with Docker's message."""
    ranks = [rank_platform(target, offer) for offer in offered]
    best = min((rank for rank in ranks if rank is not None), default=None)
    if best is None:
        available = ", ".join(sorted({str(offer) for offer in offered if offer.architecture not in ("", "unknown")}))
        raise NotFound(
            f"no matching manifest for {target} in the manifest list entries: no match for platform in manifest: "
            f"not found; available platforms: {available or 'none'}"
        )
    return ranks.index(best)


def rank_platform(target: Platform, offer: Platform) -> int | None:
    """Return a rank (0 is best), or None if incompatible. An image that declares no platform ranks last."""
    if not (offer.os or offer.architecture):
        return _LOWEST_RANK
    if (offer.os or "linux") != target.os:
        return None
    compatible = _compatible_variants(target.architecture, _normalize_variant(target))
    key = (offer.architecture, _normalize_variant(offer))
    return compatible.index(key) if key in compatible else None


def _normalize_variant(platform: Platform) -> str:
    """Normalize the variant to a form such as "v3" or "v8.2"."""
    text = platform.variant.lower() or _DEFAULT_VARIANTS.get(platform.architecture, "")
    text = f"v{text}" if text[:1].isdecimal() else text
    return f"{text}.0" if platform.architecture == "arm64" and "." not in text else text


def _compatible_variants(architecture: str, variant: str) -> list[tuple[str, str]]:
    """Return the (architecture, variant) pairs that a CPU can run, best first: its own and older ones."""
    major, _, minor = variant.removeprefix("v").partition(".")
    exact = [(architecture, variant)]
    if not (major.isdecimal() and f"0{minor}".isdecimal()) or len(variant) > _MAX_VARIANT_LENGTH:
        return exact
    older = range(int(major) - 1, 0, -1)
    if architecture == "amd64":
        return [*exact, *(("amd64", f"v{level}") for level in older), ("386", "")]
    if architecture == "arm":
        return [*exact, *(("arm", f"v{level}") for level in older if level >= _MIN_ARM_VERSION)]
    if architecture == "arm64":
        minors = [f"v{major}.{level}" for level in range(int(minor), -1, -1)]
        if major == "9":  # v9.x includes v8.(x+5)
            minors += [f"v8.{level}" for level in range(int(minor) + 5, -1, -1)]
        return [*(("arm64", level) for level in minors), *_compatible_variants("arm", "v8")]
    return exact


def platform_of(image: ImageConfig) -> Platform:
    return Platform(os=image.os or "linux", architecture=image.architecture, variant=image.variant)


def matches_any_platform(image: ImageConfig, targets: Iterable[Platform]) -> bool:
    return not image.architecture or any(rank_platform(target, platform_of(image)) is not None for target in targets)


def is_built_for(image: ImageConfig, target: Platform) -> bool:
    """Act like `matches_any_platform`, but a target without a variant accepts every variant of its architecture."""
    actual = platform_of(image)
    if not target.variant and (actual.os, actual.architecture) == (target.os, target.architecture):
        return True
    return matches_any_platform(image, [target])


def is_native(image: ImageConfig) -> bool:
    return is_built_for(image, host_platform())


def _host_architecture() -> str:
    machine = os.uname().machine
    return _ARCHITECTURE_ALIASES.get(machine, machine)
