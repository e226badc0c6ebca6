"""Validates secret and config specs."""

from __future__ import annotations

from common.errors import InvalidArgument, Unsupported
from common.model import ConfigSpec, SecretSpec
from common.model.secret import MAX_CONFIG, MAX_SECRET
from common.validation.names import check_labels, check_secret_or_config_name


def check_secret(spec: SecretSpec) -> None:
    """Validate a secret whose `spec.data` is still plaintext. Raises InvalidArgument."""
    if spec.driver is not None:
        raise Unsupported(f"secret driver {spec.driver.name!r} is not supported: provide the secret data directly")
    _check_file_spec("secret", spec, MAX_SECRET)


def check_config(spec: ConfigSpec) -> None:
    _check_file_spec("config", spec, MAX_CONFIG)


def _check_file_spec(kind: str, spec: SecretSpec | ConfigSpec, limit: int) -> None:
    check_secret_or_config_name(kind, spec.name)
    check_labels(spec.labels)
    if spec.templating is not None and spec.templating.name != "golang":
        raise Unsupported(f"template driver {spec.templating.name!r} is not supported for {kind}s: use golang")
    if not 0 < len(spec.data) <= limit:
        hint = "" if spec.data else ": it is empty, so give its variable or file a value"
        raise InvalidArgument(f"{kind} data must be larger than 0 and at most {limit} bytes{hint}")
