"""Tests the join token format and its fingerprint of the root certificate."""

import hashlib
import re

import pytest
from cryptography.hazmat.primitives import serialization

from common.errors import InvalidArgument
from common.identity.token import JoinToken, make_join_token
from tests.harness.identities import RootIssuer


def test_token_pins_the_root_certificate() -> None:
    root, other = RootIssuer(), RootIssuer()
    text = make_join_token(root.pem, "a" * 25)
    assert re.fullmatch("SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}", text)
    token = JoinToken.parse(f" {text}\n")
    assert str(token) == text
    assert token.digest == hashlib.sha256(root.certificate.public_bytes(serialization.Encoding.DER)).digest()
    assert token.find_pinned_root(other.pem + root.pem) == root.pem
    with pytest.raises(InvalidArgument, match="does not match fingerprint"):
        token.find_pinned_root(other.pem)


def test_docker_swarm_token_is_parsed() -> None:
    text = "SWMTKN-1-3pu6hszjas19xyp7ghgosyx9k8atbfcr8p2is99znpy26u2lkl-1awxwuwd3z9j1z3puu7rcgdbx"
    assert str(JoinToken.parse(text)) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "x",
        "SWMTKN-2-{}-{}",
        "SWMTKN-1-{}",
        "swmtkn-1-{}-{}",
        "SWMTKN-1-{}-{}-x",
        "SWMTKN-1-{}x-{}",
        "SWMTKN-1-{}-{}x",
    ],
)
def test_malformed_token_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid join token"):
        JoinToken.parse(text.format("0" * 50, "a" * 25))


@pytest.mark.parametrize("digits", ["z" * 50, "A" * 50, "_" * 50, "é" * 50])
def test_invalid_digest_is_rejected(digits: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid join token"):
        JoinToken.parse(f"SWMTKN-1-{digits}-{'a' * 25}")
