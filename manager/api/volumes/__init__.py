"""Serves the endpoints that list, move, restore and remove volumes."""
