"""Deploys a compose project as a single transaction over services, networks, secrets and configs.

manager/stacks/plans/translate.py translates the project to specs. manager/stacks/deploys/planner.py compares them with the current
state and returns the store changes, together with a plan that describes them. Each object is validated against an overlay view that
includes the changes planned before it. A deploy that changes the project adds a revision, which a rollback can deploy again.

This package does no I/O: callers commit the changes, or discard them for a dry run.
"""
