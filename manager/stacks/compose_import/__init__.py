"""Plans and advances the import of a Docker Compose project (docs/internals/import.md)."""
