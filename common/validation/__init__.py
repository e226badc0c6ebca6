"""Checks that need only a spec. Managers run them at admission, and the CLI runs them without a cluster."""
