"""Validates the options of a container create request and fills in their defaults.

worker/engine/spec/validate.py is the entry point. The other modules each cover one group of options, such as mounts, ports or
security.
"""
