"""Sends the project to the managers, which commit it as a revision, and presents their plan."""
