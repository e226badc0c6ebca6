"""Defines the versions that the client and the daemon report."""

VERSION = "0.2.0.dev0"
ENGINE_VERSION = "29.7.0"  # the Docker Engine version whose API is implemented; clients check it
NODE_VERSION = f"{ENGINE_VERSION}+shoal.{VERSION}"  # reported by nodes to managers
