"""Defines the versions that the client and the daemon report."""

# Between releases, this ends in ".dev0", and builds replace the 0 with their commit's time: see cli/provision/build_metadata.py.
VERSION = "0.4.0.dev0"
ENGINE_VERSION = "29.7.0"  # the Docker Engine version whose API is implemented; clients check it
NODE_VERSION = f"{ENGINE_VERSION}+shoal.{VERSION}"  # reported by nodes to managers
