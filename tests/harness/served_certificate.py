"""Reads the certificate that a daemon's proxy serves."""

import subprocess

from tests.harness.daemon import Daemon


def served_certificate(shoald: Daemon, host: str) -> str:
    """Return the subject and issuer of the certificate served for `host`."""
    command = ["curl", "-skv", "--max-time", "10", "--connect-to", "::127.0.0.1:", f"https://{host}/"]
    output = subprocess.run(shoald.inside(*command), capture_output=True, text=True, check=False).stderr
    return "\n".join(line for line in output.splitlines() if "subject" in line or "issuer" in line)
