"""Keeps the module paths by which a daemon of release de89a830 starts its child processes.

That daemon keeps running while the package is upgraded. This directory is on `worker.__path__`, so `python -m worker.lease.guard`
finds `lease/guard.py` here. Delete it once upgrades from that release are no longer supported.
"""
