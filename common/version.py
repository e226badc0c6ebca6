"""Defines the versions that the client and the daemon report."""

# Builds replace the 0 of ".dev0" with the time of their commit: see cli/provision/build_metadata.py.
VERSION = "0.2.0.dev0"
ENGINE_VERSION = "29.7.0"  # the Docker Engine version whose API is implemented; clients check it
NODE_VERSION = f"{ENGINE_VERSION}+shoal.{VERSION}"  # reported by nodes to managers
