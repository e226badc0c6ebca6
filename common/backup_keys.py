"""Splits and joins the key of a backup target, which is the only secret that a user needs for a recovery.

    PASSWORD:cluster:PASSPHRASE

PASSWORD opens the restic repository, and is sent to the nodes that back up volumes. PASSPHRASE encrypts the cluster's state within
that repository, and only managers hold it. The two are independent, so an existing repository gets a passphrase without any change
to it, and either part can be replaced without the other. A key without the second part is just the password.
"""

from __future__ import annotations

import re
import secrets
from typing import NamedTuple

_SEPARATOR = ":cluster:"
_KEY_WITH_PASSPHRASE = re.compile(rf"(.+){_SEPARATOR}([\w-]+)\s*", re.DOTALL | re.ASCII)


class BackupKey(NamedTuple):
    password: str
    passphrase: str = ""

    def format(self) -> str:
        return f"{self.password}{_SEPARATOR}{self.passphrase}" if self.passphrase else self.password


def parse_backup_key(text: str) -> BackupKey:
    match = _KEY_WITH_PASSPHRASE.fullmatch(text)
    return BackupKey(match[1], match[2]) if match else BackupKey(text)


def generate_cluster_passphrase() -> str:
    return secrets.token_urlsafe(32)
