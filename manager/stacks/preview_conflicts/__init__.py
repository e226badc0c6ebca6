"""Reports all conflicts of a project with a preview's rules, and suggests an override file that resolves them.

The rules are those that admission enforces (manager/validation/preview_policy.py). This package only maps their violations to
compose keys. The override is advice, and is never applied.
"""
