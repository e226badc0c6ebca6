"""Tests loading daemon settings from flags, environment variables and the config file."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument
from common.net.store_address import etcd_urls
from common.settings import DaemonSettings, decode_settings, encode_settings
from shoal.settings import _from_file, load_settings


@pytest.fixture(autouse=True)
def no_required_packages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("common.host.requirements.REQUIREMENTS", ())


def _load(*argv: str, env: dict[str, str] | None = None) -> DaemonSettings:
    return load_settings(["--runtime", "sh", "--conmon", "sh", *argv], env or {})[0]


def test_flags_override_environment_which_overrides_the_file(tmp_path: Path) -> None:
    file = tmp_path / "shoald.toml"
    file.write_text('log-level = "debug"\nlog-driver = "none"\nlabels = ["a=1"]\nlog-opts = { max-size = "1m" }\n')
    env = {"SHOAL_LOG_DRIVER": "local", "SHOAL_LABELS": "b=2,c=3", "SHOAL_SHUTDOWN_TIMEOUT": "3"}
    settings = _load("--config", str(file), "--log-driver", "json-file", env=env)
    assert (settings.log_level, settings.log_driver) == ("debug", "json-file")
    assert settings.labels == ["b=2", "c=3"]
    assert settings.log_opts == {"max-size": "1m"}
    assert settings.shutdown_timeout == 3


def test_flags_set_path_list_and_map_settings() -> None:
    settings = _load(
        "--root", "/a", "--hosts", "unix:///x", "--hosts", "unix:///y", "--log-opts", "max-file=3", "--dns", "1.1.1.1"
    )
    assert settings.root == Path("/a")
    assert settings.hosts == ["unix:///x", "unix:///y"]
    assert settings.socket == Path("/x")
    assert settings.log_opts == {"max-file": "3"}


def test_etcd_store_url_lists_its_members() -> None:
    settings = _load("--store", "etcd://10.0.0.1:2379,[::1]:2379,etcd.example:2379", "--store-prefix", "/shoal/prod")
    assert settings.store_prefix == "/shoal/prod"
    assert etcd_urls(settings.store) == ["http://10.0.0.1:2379", "http://[::1]:2379", "http://etcd.example:2379"]
    assert etcd_urls("etcd://a:1", tls=True) == ["https://a:1"]


@pytest.mark.parametrize("store", ["etcd://root:geheim@a:1", "etcd://a:1,root:geheim@b:1", "etcd://root:ge@heim@a"])
def test_etcd_url_with_credentials_is_rejected_without_echoing_them(store: str) -> None:
    with pytest.raises(InvalidArgument, match="must not contain credentials") as caught:
        etcd_urls(store)
    assert "heim" not in caught.value.message


def test_settings_round_trip_through_encoding() -> None:
    settings = _load("--root", "/a")
    assert decode_settings(encode_settings(settings)) == settings


def test_different_roots_get_distinct_bridge_table_and_cgroup_names() -> None:
    first, second = _load("--root", "/a"), _load("--root", "/b")
    assert {first.bridge_name, first.nft_table, first.cgroup_root}.isdisjoint(
        {second.bridge_name, second.nft_table, second.cgroup_root}
    )
    assert len(first.bridge_name) <= 15
    assert _load().bridge_name == "shoal0"
    assert _load().cgroup_root == "/docker"


@pytest.mark.parametrize(
    ("argv", "expected"),
    [
        (["--log-level", "loud"], "invalid log-level 'loud'"),
        (["--web-http-port", "0"], "invalid web-http-port 0"),
        (["--web-http-port", "443"], "web-http-port and web-https-port are both 443"),
        (["--web-addresses", "10.0.0.1:80"], "web address"),
        (["--web-log", "web.log"], "invalid web-log 'web.log': must be an absolute path to a file"),
        (
            ["--group", "nobodys-own"],
            "group 'nobodys-own' does not exist: create it with `groupadd nobodys-own`",
        ),
        (["--root", "/"], "the root directory cannot be /"),
        (["--store", "postgres"], "invalid store 'postgres': use raft or etcd://HOST:PORT"),
        (["--store", "etcd://a"], "invalid etcd member 'a' in store 'etcd://a': expected HOST:PORT"),
        (["--store", "etcd://a:1,b:99999"], "invalid etcd member 'b:99999'"),
        (
            ["--store", "etcd://a:1", "--store-prefix", "x y"],
            "invalid store prefix 'x y': expected a path such as /shoal/NAME",
        ),
        (["--store", "etcd://a:1", "--store-prefix", "/a:b"], "invalid store prefix '/a:b'"),
        (["--store-ca", "/ca.pem"], "store-ca '/ca.pem' is not a file"),
        (["--store", "etcd://a:1", "--store-cert", "/c"], "--store-cert and --store-key must be used together"),
        (["--store", "etcd://a:1", "--store-ca", "/nowhere"], "store-ca '/nowhere' is not a file"),
        (["--hosts", "tcp://0.0.0.0:2376"], "requires mutual TLS: set --tls-ca, --tls-cert, --tls-key"),
        (["--hosts", "http://x"], "invalid host 'http://x'"),
        (["--oidc-issuer", "http://id.example", "--oidc-groups", "a=view"], "must start with https://"),
        (["--oidc-issuer", "https://id.example"], "requires at least one --oidc-groups GROUP=ROLE"),
        (["--oidc-groups", "a=view"], "require --oidc-issuer"),
        (["--oidc-groups", "a=root"], "invalid oidc-groups 'a=root': expected GROUP=admin"),
        (["--oidc-groups", "a=deploy"], "invalid oidc-groups 'a=deploy'"),
        (["--oidc-groups", "a=view:shop"], "invalid oidc-groups 'a=view:shop'"),
        (
            ["--oidc-issuer", "https://id.example", "--oidc-groups", "a=view", "--oidc-secret", "/no"],
            "'/no' is not a file",
        ),
        (["--address-pools", "10.0.0.0/8"], "invalid address pool"),
        (["--address-pools", "10.0.0.0/8:4"], "invalid address pool"),
        (["--dns", "dns.example"], "invalid DNS server"),
        (["--host-gateway-ips", "gateway"], "invalid host gateway IP 'gateway'"),
        (["--default-ipc-mode", "host"], "invalid default-ipc-mode 'host': must be one of private, shareable"),
        (["--default-cgroupns-mode", "own"], "invalid default-cgroupns-mode 'own'"),
        (["--labels", "plain"], "expected KEY=VALUE"),
        (["--runtime", "no-such-runtime"], "executable 'no-such-runtime' not found"),
        (["--config", "/no/such/file"], "does not exist"),
        (["--shutdown-timeout", "soon"], "invalid setting"),
    ],
)
def test_invalid_settings_are_rejected_with_a_clear_message(argv: list[str], expected: str) -> None:
    with pytest.raises(InvalidArgument, match=expected):
        _load(*argv)


def test_an_unknown_setting_in_the_file_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "shoald.toml"
    file.write_text("colour = 1\n")
    with pytest.raises(InvalidArgument, match="unknown setting 'colour'"):
        _load("--config", str(file))


def test_unknown_setting_suggests_the_closest_name(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "shoald.toml"
    file.write_text("registy = 'off'\n")
    with pytest.raises(InvalidArgument, match="did you mean registry"):
        _load("--config", str(file))
    with pytest.raises(SystemExit) as caught:
        _load("--data-root=/x")
    assert caught.value.code == 2
    assert capsys.readouterr().err.endswith("unknown option --data-root=/x: did you mean --root?\n")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_config_file_may_be_utf8_with_bom_or_utf16(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "shoald.toml"
    file.write_text('labels = ["owner=Zoë"]\n', encoding=encoding)
    assert _load("--config", str(file)).labels == ["owner=Zoë"]


def test_config_file_in_another_encoding_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "shoald.toml"
    file.write_text('labels = ["owner=Zoë"]\n', encoding="cp1252")
    with pytest.raises(InvalidArgument, match=r"line 1 is not valid UTF-8 \(byte 0xeb\)"):
        _load("--config", str(file))


@pytest.mark.parametrize(("value", "hint"), [('\u00a0"a"', "non-breaking space"), ("\u201ca\u201d", "curly quotes")])
def test_pasted_character_in_the_file_gets_a_hint(tmp_path: Path, value: str, hint: str) -> None:
    (tmp_path / "shoald.toml").write_text(f"\nroot ={value}\n")
    with pytest.raises(InvalidArgument, match=f"line 2.*{hint}"):
        _from_file(tmp_path / "shoald.toml", required=True)
