"""Chooses the services' images, and builds those whose inputs have changed."""
