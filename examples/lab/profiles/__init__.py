"""Gives lab hosts the conditions of rented servers. conditions.py defines the profiles, and `Host.apply_profile` applies one."""
