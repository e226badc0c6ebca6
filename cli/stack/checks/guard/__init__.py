"""Stops a deploy that would change a setting only because of the checkout that it runs in.

Each deploy records which file supplied each setting, and whether that was an uncommitted edit (checkout/sources.py). The next deploy
compares its changes with those records (check.py).
"""
