"""Tests the registry client's pure logic: authentication challenges, platform selection and retry backoff."""

from datetime import UTC, datetime

import pytest

from common.errors import InvalidArgument, NotFound
from worker.images.distribution import challenge, platforms, retry
from worker.images.distribution.platforms import Platform


def test_auth_challenges_are_parsed() -> None:
    text = 'Bearer realm="https://a/token?x=1,2",service="s", scope="repository:a/b:pull,push", Basic realm="a \\"b\\""'
    bearer, basic = challenge.parse_auth_challenges([text])
    assert bearer.scheme == "bearer"
    assert bearer.fields["realm"] == "https://a/token?x=1,2"
    assert bearer.fields["scope"] == "repository:a/b:pull,push"
    assert (basic.scheme, basic.fields["realm"]) == ("basic", 'a "b"')
    assert challenge.choose_auth_challenge([basic, bearer]) == bearer
    assert challenge.choose_auth_challenge(challenge.parse_auth_challenges(["Basic"])) == ("basic", {})
    assert challenge.choose_auth_challenge(challenge.parse_auth_challenges(["Negotiate", "Bearer"])) is None
    assert challenge.parse_auth_challenges(["", "=,=", " " * 300_000]) == []


def test_the_best_platform_is_chosen() -> None:
    arms = [Platform(os="linux", architecture="arm", variant=v) for v in ("v6", "v7", "v5")]
    assert platforms.best_platform_index(platforms.parse_platform("linux/arm/v7"), arms) == 1
    assert platforms.best_platform_index(platforms.parse_platform("linux/arm/v6"), arms) == 0
    assert platforms.best_platform_index(platforms.parse_platform("linux/arm/v6"), [Platform(), *arms]) == 1
    assert platforms.best_platform_index(platforms.parse_platform("linux/amd64"), [*arms, Platform()]) == 3
    others = [Platform(os="windows", architecture="amd64"), Platform(os="linux", architecture="amd64")]
    assert platforms.best_platform_index(platforms.parse_platform("x86_64"), others) == 1
    assert (
        platforms.best_platform_index(
            platforms.parse_platform("linux/arm64"), [Platform(os="linux", architecture="arm64", variant="v8")]
        )
        == 0
    )
    arm64 = Platform(os="linux", architecture="arm64", variant="v8")
    assert platforms.best_platform_index(platforms.parse_platform("linux/arm64"), arms) == 1
    assert platforms.best_platform_index(platforms.parse_platform("linux/arm64"), [*arms, arm64]) == 3
    i386 = Platform(os="linux", architecture="386")
    assert platforms.best_platform_index(platforms.parse_platform("linux/amd64"), [*others[:1], i386]) == 1
    assert platforms.best_platform_index(platforms.parse_platform("linux/amd64"), [i386, *others]) == 2
    with pytest.raises(NotFound):
        platforms.best_platform_index(platforms.parse_platform("linux/386"), others)
    with pytest.raises(NotFound, match=r"no matching manifest for linux/arm64/v9 .* available platforms: linux/amd64"):
        platforms.best_platform_index(platforms.parse_platform("linux/aarch64/v9"), others[1:])
    for text in ("", "a/b/c/d", "linux/%"):
        with pytest.raises(InvalidArgument, match="invalid platform"):
            platforms.parse_platform(text)


@pytest.mark.parametrize(
    ("requested", "available", "expected"),
    [
        ("linux/amd64", "amd64/v3 amd64/v2 amd64/v1", 2),
        ("linux/amd64", "amd64/v3 386", 1),
        ("linux/amd64", "amd64/v3 amd64/v2", None),
        ("linux/amd64/v3", "amd64 amd64/v4 amd64/v2", 2),
        ("linux/amd64/v1", "amd64/v2 amd64", 1),
        ("linux/arm64", "arm64/v9 arm64/v8.1 arm/v7", 2),
        ("linux/arm64/v9", "arm64 arm64/v8.6 arm64/v8.5", 2),
        ("linux/arm64/v8", "arm64/8", 0),
        ("linux/arm/v6", "arm arm/v5", 1),
        ("linux/riscv64", "riscv64/rva23u64 riscv64", 1),
        ("linux/arm64/v99999999", "arm64", None),
    ],
)
def test_newer_cpu_variant_is_never_selected(requested: str, available: str, expected: int | None) -> None:
    candidates = [platforms.parse_platform(f"linux/{text}") for text in available.split()]
    if expected is None:
        with pytest.raises(NotFound, match=f"no matching manifest for {requested}"):
            platforms.best_platform_index(platforms.parse_platform(requested), candidates)
    else:
        assert platforms.best_platform_index(platforms.parse_platform(requested), candidates) == expected


def test_backoff_grows_and_honors_retry_after() -> None:
    delays = [retry.retry_delay(n) for n in range(8)]
    assert delays == sorted(delays)
    assert delays[0] == 0.25
    assert delays[-1] == 8.0
    assert retry.retry_delay(0, "7") == 7.0
    assert retry.retry_delay(0, "100000") > retry.MAX_RETRY_AFTER
    now = datetime(2024, 1, 1, tzinfo=UTC)
    assert retry.retry_delay(0, "Mon, 01 Jan 2024 00:00:30 GMT", now=now) == 30.0
    assert retry.retry_delay(0, "soon", now=now) == 0.25
    assert retry.is_transient_http_status(429)
    assert not retry.is_transient_http_status(404)
