"""Contains the entry points of the CLI and the daemons, settings loading, supervision of the manager process, and host setup."""
