"""Implements the server of `shoal dashboard`, a loopback proxy between the browser and the daemon that the CLI is configured for."""
