"""Tests selecting the daemon endpoint and managing contexts."""

from pathlib import Path

import pytest

from cli import contexts
from cli.api.address import Endpoint, TlsConfig
from cli.api.errors import CliError
from cli.endpoint import ConnectionOptions, parse_daemon_address, resolve_daemon_endpoint


@pytest.fixture(autouse=True)
def config_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    monkeypatch.setattr("cli.manager_selection.select_manager", lambda context, parse: parse(context.addresses[0]))
    return tmp_path


def save_lab_context(host: str = "tcp://10.0.0.5:2376") -> None:
    contexts.save_context({"Name": "lab", "Metadata": {"Description": ""}, "Endpoints": {"docker": {"Host": host}}})


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("unix:///run/x.sock", Endpoint("unix:///run/x.sock", path="/run/x.sock")),
        ("/run/x.sock", Endpoint("unix:///run/x.sock", path="/run/x.sock")),
        ("tcp://h:99", Endpoint("tcp://h:99", host="h", port=99)),
        ("h", Endpoint("tcp://h", host="h", port=2375)),
        ("tcp://[::1]:99", Endpoint("tcp://[::1]:99", host="::1", port=99)),
        ("https://h/", Endpoint("https://h", host="h", port=443, tls=TlsConfig())),
        ("https://h:8443", Endpoint("https://h:8443", host="h", port=8443, tls=TlsConfig())),
    ],
)
def test_host_addresses_are_parsed(host: str, expected: Endpoint) -> None:
    assert parse_daemon_address(host) == expected


@pytest.mark.parametrize("host", ["npipe://x", "tcp://h:port", "tcp://h:99999"])
def test_invalid_host_addresses_are_rejected(host: str) -> None:
    with pytest.raises(CliError, match="invalid address"):
        parse_daemon_address(host)


def test_precedence_of_flags_environment_and_context() -> None:
    save_lab_context()
    both = {"SHOAL_HOST": "tcp://shoal:1", "DOCKER_HOST": "tcp://docker:1"}
    assert resolve_daemon_endpoint(ConnectionOptions(), {}).url == "unix:///run/shoal/shoal.sock"
    assert resolve_daemon_endpoint(ConnectionOptions(), {"DOCKER_HOST": "tcp://docker:1"}).url == "tcp://docker:1"
    assert resolve_daemon_endpoint(ConnectionOptions(), both).url == "tcp://shoal:1"
    assert resolve_daemon_endpoint(ConnectionOptions(context="lab"), both).url == "tcp://10.0.0.5:2376"
    assert resolve_daemon_endpoint(ConnectionOptions(host="tcp://flag:1"), both).url == "tcp://flag:1"
    assert resolve_daemon_endpoint(ConnectionOptions(), {"SHOAL_CONTEXT": "lab"}).url == "tcp://10.0.0.5:2376"
    contexts.set_current_context("lab")
    assert resolve_daemon_endpoint(ConnectionOptions(), {}).url == "tcp://10.0.0.5:2376"
    assert resolve_daemon_endpoint(ConnectionOptions(context="default"), {}).url == "unix:///run/shoal/shoal.sock"
    with pytest.raises(CliError, match="not both"):
        resolve_daemon_endpoint(ConnectionOptions(host="tcp://h", context="lab"), {})


def test_tls_from_flags_and_environment(config_dir: Path) -> None:
    (config_dir / "ca.pem").touch()
    endpoint = resolve_daemon_endpoint(ConnectionOptions(host="tcp://h", tlsverify=True, cert="/c"), {})
    assert (endpoint.port, endpoint.tls) == (2376, TlsConfig(str(config_dir / "ca.pem"), "/c", "", verify=True))
    assert resolve_daemon_endpoint(ConnectionOptions(host="tcp://h"), {"DOCKER_TLS_VERIFY": "1"}).tls is not None
    assert resolve_daemon_endpoint(ConnectionOptions(host="tcp://h", tls=True), {}).tls == TlsConfig(
        str(config_dir / "ca.pem"), verify=False
    )


def test_contexts_can_be_saved_selected_and_removed() -> None:
    assert (contexts.list_contexts(), contexts.current_context()) == ([], "default")
    save_lab_context()
    contexts.set_current_context("lab")
    assert (contexts.list_contexts(), contexts.current_context()) == (["lab"], "lab")
    contexts.set_current_context("default")
    contexts.remove_context("lab")
    assert (contexts.list_contexts(), contexts.current_context()) == ([], "default")


@pytest.mark.parametrize("name", ["default", "../x", "a b", ""])
def test_invalid_context_names_are_rejected(name: str) -> None:
    with pytest.raises(CliError):
        contexts.save_context({"Name": name})
    with pytest.raises(CliError, match="does not exist"):
        contexts.load_context(name)


def test_malformed_config_error_names_the_file(config_dir: Path) -> None:
    (config_dir / "config.json").write_text("{")
    with pytest.raises(CliError, match=r"cannot read .*config\.json"):
        contexts.current_context()


@pytest.mark.parametrize("variables", [{"SHOAL_HOST": "https://dash.example.com"}, {"SHOAL_CONTEXT": "lab"}])
def test_domain_uses_the_token_and_the_systems_roots(config_dir: Path, variables: dict[str, str]) -> None:
    (config_dir / "ca.pem").touch()
    save_lab_context("https://dash.example.com")
    endpoint = resolve_daemon_endpoint(ConnectionOptions(), {"SHOAL_TOKEN": "secret", **variables})
    assert (endpoint.host, endpoint.port, endpoint.tls) == ("dash.example.com", 443, TlsConfig(token="secret"))


def test_domain_ignores_the_ca_of_a_ci_runners_docker_engine(tmp_path: Path) -> None:
    (tmp_path / "ca.pem").touch()
    docker = {"DOCKER_HOST": "tcp://docker:2376", "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(tmp_path)}
    variables = {**docker, "SHOAL_HOST": "https://dash.example.com", "SHOAL_TOKEN": "secret"}
    assert resolve_daemon_endpoint(ConnectionOptions(), variables).tls == TlsConfig(token="secret")


def test_domain_with_a_path_is_rejected() -> None:
    with pytest.raises(CliError, match="without a path"):
        parse_daemon_address("https://dash.example.com/dashboard/")
