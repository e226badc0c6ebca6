"""Adds a CA certificate to this machine's system and browser trust stores, and removes it again."""
