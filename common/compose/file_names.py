"""Lists the names under which Docker Compose finds a project's files, in its order of preference."""

from __future__ import annotations

BASE_FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILE_NAMES = tuple(
    f"{name}.override.{end}" for name in ("compose", "docker-compose") for end in ("yml", "yaml")
)
COMPOSE_FILE_NAMES = (*BASE_FILE_NAMES, *OVERRIDE_FILE_NAMES)
