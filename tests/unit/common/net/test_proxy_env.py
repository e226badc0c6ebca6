"""Tests that HTTP proxy selection follows the rules of Go's standard library."""

import pytest
from yarl import URL

from common.net.proxy_env import proxy_for_url


@pytest.fixture(autouse=True)
def _environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)


def test_proxy_is_chosen_by_scheme_and_defaults_to_http(monkeypatch: pytest.MonkeyPatch) -> None:
    assert proxy_for_url(URL("https://reg.test")) is None
    monkeypatch.setenv("https_proxy", "proxy:3128")
    assert proxy_for_url(URL("https://reg.test")) == URL("http://proxy:3128")
    assert proxy_for_url(URL("http://reg.test")) is None
    monkeypatch.setenv("HTTPS_PROXY", "https://user:word@other")
    assert proxy_for_url(URL("https://reg.test")) == URL("https://user:word@other")


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "127.9.9.9:5000", "[::1]:5000"])
def test_loopback_bypasses_the_proxy(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", "http://proxy")
    assert proxy_for_url(URL(f"http://{host}")) is None


@pytest.mark.parametrize(
    ("exempt", "host", "is_exempt"),
    [
        ("*", "reg.test", True),
        ("10.0.0.0/8, other", "10.1.2.3", True),
        ("10.0.0.0/8", "11.1.2.3", False),
        ("fd00::/8", "[fd00::1]:5000", True),
        ("10.1.2.3", "10.1.2.3:5000", True),
        ("10.1.2.3:80", "10.1.2.3:5000", False),
        ("[fd00::1]:5000", "[fd00::1]:5000", True),
        ("reg.test", "reg.test", True),
        ("REG.test", "a.reg.test", True),
        ("reg.test", "areg.test", False),
        (".reg.test", "a.reg.test", True),
        (".reg.test", "reg.test", False),
        ("*.reg.test", "a.reg.test", True),
        ("reg.test:443", "reg.test", False),
        ("reg.test:80", "reg.test", True),
        ("10.0.0.0/99", "10.1.2.3", False),
    ],
)
def test_no_proxy_patterns(exempt: str, host: str, is_exempt: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", "http://proxy")
    monkeypatch.setenv("NO_PROXY", exempt)
    assert (proxy_for_url(URL(f"http://{host}")) is None) is is_exempt
