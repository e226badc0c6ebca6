"""Describes how to reach a daemon."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cli.api.ssh import SshDestination


class _ValueObject:
    """Makes subclasses compare equal if all their attributes are equal."""

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and vars(self) == vars(other)

    __hash__ = None  # type: ignore[assignment]


class TlsConfig(_ValueObject):
    """Holds the paths of the client's TLS files, whether to verify the server's certificate, and the user's token."""

    def __init__(self, ca: str = "", cert: str = "", key: str = "", verify: bool = True, token: str = "") -> None:
        self.ca, self.cert, self.key, self.verify = ca, cert, key, verify
        self.token = token  # kept here, so that it is never sent without TLS


class Endpoint(_ValueObject):
    """Holds a daemon's address: the `path` of a UNIX socket, `host` and `port`, or an `ssh` login.

    Over SSH, `relay_command` runs on the server and connects its standard streams to the daemon. It is skipped if the login can
    connect to the socket `remote_path`. `hint` explains a failure to connect by the way in which the address was selected.
    """

    def __init__(
        self,
        url: str,
        path: str = "",
        host: str = "",
        port: int = 0,
        tls: TlsConfig | None = None,
        ssh: SshDestination | None = None,
        relay_command: tuple[str, ...] = (),
        remote_path: str = "",
    ) -> None:
        self.url, self.path, self.host, self.port, self.tls = url, path, host, port, tls
        self.ssh, self.relay_command = ssh, relay_command
        self.remote_path = remote_path
        self.hint = ""

    @property
    def is_domain(self) -> bool:
        """Whether the address is the dashboard's domain, which has a public certificate and leads to any working manager."""
        return self.url.startswith("https://")

    @property
    def auth_headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tls.token}"} if self.tls and self.tls.token else {}

    @property
    def authority(self) -> str:
        return f"{self.host}:{self.port}" if self.host else "shoal"
