"""Evaluates a service's health, dependencies and update policy."""
