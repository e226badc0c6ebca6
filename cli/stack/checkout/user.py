"""Names the user who deploys."""

import getpass
import socket


def deploying_user() -> str:
    """Return "user@host" for the stack's history."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError, ImportError):
        name = "?"
    return f"{name}@{socket.gethostname()}"
