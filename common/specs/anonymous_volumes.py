"""Names the request to remove a service's anonymous volumes, whose own names only their nodes know."""


def service_anonymous_volume_pattern(service: str) -> str:
    """Return the pattern that stands for all anonymous volumes of a service. It is never a valid volume name."""
    return f"{service}.*"
