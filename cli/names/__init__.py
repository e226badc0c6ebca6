"""Lets commands that take only containers in Docker also accept the names of services, tasks and stacks."""
