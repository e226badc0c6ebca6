"""Compares the checkout with the deployed stack, and reports findings."""
