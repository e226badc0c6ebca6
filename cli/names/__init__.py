"""Extends Docker's container commands to accept the names of services, tasks and stacks."""
