"""Pulls the images of tasks, and checks access to them."""
