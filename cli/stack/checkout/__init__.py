"""Reads the checkout: its commit, its identity, and the variables with which its files are loaded."""
