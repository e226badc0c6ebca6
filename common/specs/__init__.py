"""Pure rules about container, service, route and volume specs, shared by the CLI, managers and workers."""
