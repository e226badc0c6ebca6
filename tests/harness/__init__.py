"""Provides shared test infrastructure: daemons in separate network namespaces, generated images, fake servers and leak checks."""
