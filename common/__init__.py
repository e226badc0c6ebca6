"""Code shared by the CLI, the manager and the worker. It imports none of them."""
