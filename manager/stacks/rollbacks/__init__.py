"""Chooses the variables and secrets that a rollback deploys."""
