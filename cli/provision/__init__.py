"""Turns servers into cluster nodes over SSH, for `shoal cluster create`, `add` and `remove`.

A command first surveys the hosts without changing them (survey.py, network_survey.py). Pure functions turn the facts into findings
and a plan (checks.py, addresses.py, plan.py), which formation.py then applies. Nothing records progress: the plan contains only the
steps that the facts show to be missing, so running a command again resumes it.

host.sh contains the operations that run on a host as root. Cluster operations use the Engine API over SSH, so join tokens travel only
in request bodies.
"""
