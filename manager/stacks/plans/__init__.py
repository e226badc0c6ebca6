"""Defines plans, and derives and compares the specs in them."""
