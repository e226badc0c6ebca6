"""Gives lab hosts the conditions of rented servers and laptops. conditions.py lists them, and `Host.apply_profile` applies one."""
