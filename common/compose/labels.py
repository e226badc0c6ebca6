"""Defines the label of a stack's objects. Unlike names.py, it does not load the compose parser, so short commands can import it."""

STACK_LABEL = "com.docker.stack.namespace"
