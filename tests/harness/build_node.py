"""Provides a node on which several deploy users build images."""

from typing import Any
from urllib.parse import urlencode

from tests.harness.user_clients import NodeWithUsers

STACKS = {"alice": "shop", "bob": "blog", "eva": "shop-eu"}
FOREIGN = "belongs to another stack"


class BuildNode(NodeWithUsers):
    """Sends build requests with the tokens of the users in STACKS."""

    tokens: dict[str, str]

    def post(self, user: str, path: str, body: bytes = b"", header: str = "Accept: */*", **query: Any) -> str:
        (self.directory / "body").write_bytes(body)
        url = f"https://127.0.0.1:2376{path}?{urlencode(query, doseq=True)}"
        headers = ("-H", f"Authorization: Bearer {self.tokens[user]}", "-H", header)
        result = self.run("curl", "-sS", "--cacert", "ca.pem", *headers, "--data-binary", "@body", url)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def build(self, user: str, dockerfile: str, **query: Any) -> str:
        return self.post(user, "/build", dockerfile.encode(), **{"t": f"localhost:5000/{STACKS[user]}/test", **query})
