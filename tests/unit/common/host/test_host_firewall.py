"""Tests the firewall's decisions on recorded listings. tests/servers runs the real firewalls."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.host.firewall import config, sync, ufw
from common.host.firewall.allow_lists import parse_port
from common.host.firewall.iptables import plan_iptables
from common.host.firewall.iptables_listing import FilterTable
from common.host.firewall.withheld import follow_ufw_changes

UFW_CHAINS = """\
-P INPUT DROP
-P FORWARD DROP
-A INPUT -j ufw-before-input
-A FORWARD -j ufw-after-forward
-A ufw-before-input -j ufw-user-input
"""
ALLOW_LIST = "-s 192.0.2.0/24 -p tcp -m tcp --dport 443 -j ACCEPT"
OPEN_443 = "ufw allow 443/tcp comment shoal"
CLOSE_PUBLISHED_443 = "-p tcp -m conntrack --ctorigdstport 443 -j DROP"
RULE_LISTS = st.lists(st.sampled_from("abcdefg"), unique=True, min_size=1)


@pytest.fixture
def rules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Provide the administrator's rules on a host on which ufw is the only firewall, and commands have no effect."""
    rules: list[str] = []

    def list_table(command: str) -> str:
        return UFW_CHAINS + "".join(f"-A ufw-user-input {rule}\n" for rule in rules)

    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(config, "CONFIG_FILE", tmp_path / "firewall.json")
    monkeypatch.setattr(sync, "query_if_available", list_table)
    monkeypatch.setattr(sync, "run_command", lambda command: "")
    return rules


def refresh() -> str:
    return "\n".join(sync.refresh([]))


def list_withheld() -> list[str]:
    return [rule.text for rule in sync.list_withheld_changes()]


def test_port_stays_restricted_while_its_allow_list_is_empty(rules: list[str]) -> None:
    rules.append(ALLOW_LIST)
    sync.enable(["443/tcp"])
    assert CLOSE_PUBLISHED_443 in refresh()
    rules.clear()
    assert OPEN_443 not in refresh()
    assert OPEN_443 in sync.plan_enable([]).commands


def test_rate_limit_applies_to_a_published_port_except_for_sources_that_an_earlier_rule_allows() -> None:
    new_connection = "-p tcp -m tcp --dport 2222 -m conntrack --ctstate NEW"
    count = "-m recent --set --name DEFAULT --mask 255.255.255.255 --rsource"
    exceeds = "-m recent --update --seconds 30 --hitcount 6 --name DEFAULT --mask 255.255.255.255 --rsource"
    listed = [
        "-s 192.0.2.1/32 -j ACCEPT",
        f"{new_connection} {count}",
        f"{new_connection} {exceeds} -j ufw-user-limit",
        "-p tcp -m tcp --dport 2222 -j ufw-user-limit-accept",
    ]
    table = FilterTable("iptables", UFW_CHAINS + "".join(f"-A ufw-user-input {rule}\n" for rule in listed))

    published = "-p tcp -m conntrack --ctstate NEW --ctorigdstport 2222"
    assert ufw.translate_ufw_rules(config.FirewallConfig(enabled=True), table, [table]) == [
        "-s 192.0.2.1/32 -j RETURN",
        f"{published} {count}",
        f"{published} {exceeds} -j REJECT --reject-with icmp-port-unreachable",
    ]


def list_limit_rules(port: int) -> list[str]:
    match = f"-p tcp -m tcp --dport {port}"
    exceeds = "-m recent --update --seconds 30 --hitcount 6 --name DEFAULT --mask 255.255.255.255 --rsource"
    return [f"{match} -m conntrack --ctstate NEW {exceeds} -j ufw-user-limit", f"{match} -j ufw-user-limit-accept"]


def write_config_of_0_8_0() -> None:
    sync.enable([])
    stored = json.loads(config.CONFIG_FILE.read_text())
    del stored["has_seen_rate_limits"]
    config.CONFIG_FILE.write_text(json.dumps(stored))


def test_upgrade_withholds_only_the_existing_rate_limits_until_the_setup_runs(rules: list[str]) -> None:
    rules += [*list_limit_rules(5432), "-p tcp -m tcp --dport 443 -j DROP"]
    write_config_of_0_8_0()

    commands = refresh()
    assert CLOSE_PUBLISHED_443 in commands
    assert "--ctorigdstport 5432" not in commands
    assert list_withheld() == ["ufw's rule `limit 5432/tcp` is not in effect for published ports"]

    rules += list_limit_rules(2222)
    commands = refresh()
    assert "--ctorigdstport 2222 -m recent --update" in commands
    assert "--ctorigdstport 5432" not in commands

    sync.enable([])
    assert "--ctorigdstport 5432 -m recent --update" in refresh()
    assert list_withheld() == []


@pytest.mark.parametrize(("setting", "is_enforced"), [("ENABLED=yes", False), ("ENABLED=no", True)])
def test_rate_limit_that_ufw_loads_after_the_upgrade_is_new_only_if_ufw_was_disabled(
    rules: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str, is_enforced: bool
) -> None:
    settings = tmp_path / "ufw.conf"
    settings.write_text(f"# Set to yes to start on boot\n{setting}\n")
    monkeypatch.setattr(ufw, "SETTINGS_FILE", str(settings))
    write_config_of_0_8_0()
    with monkeypatch.context() as unloaded:
        unloaded.setattr(sync, "query_if_available", lambda command: "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n")
        refresh()

    rules += list_limit_rules(5432)
    assert ("--ctorigdstport 5432" in refresh()) == is_enforced


def test_withheld_rate_limit_is_relevant_only_while_its_port_is_published(rules: list[str]) -> None:
    rules += list_limit_rules(22)
    write_config_of_0_8_0()
    refresh()

    [limit] = sync.list_withheld_changes()
    assert not limit.is_relevant([parse_port("8080/tcp"), parse_port("22/udp")])
    assert limit.is_relevant([parse_port("22/tcp")])


def test_trusted_address_restricts_no_port(rules: list[str]) -> None:
    rules += ["-s 192.0.2.1/32 -j ACCEPT", "-s 192.0.2.2/32 -p tcp -m multiport --dports 1:65535 -j ACCEPT"]
    sync.enable(["443/tcp"])
    assert OPEN_443 in refresh()
    assert "SHOAL-UFW" not in refresh()


def test_upgrade_from_0_2_0_applies_deny_rules_but_no_allow_lists(rules: list[str]) -> None:
    stored = {"enabled": True, "ports": ["443/tcp"], "service_ports": [], "bridges": [], "firewalld_entries": []}
    config.CONFIG_FILE.write_text(json.dumps(stored))
    rules += [ALLOW_LIST, "-p tcp -m tcp --dport 5432 -j DROP"]
    assert "--ctorigdstport 5432 -j DROP" in refresh()
    assert CLOSE_PUBLISHED_443 not in refresh()
    assert OPEN_443 in refresh()


@pytest.mark.parametrize(
    ("denial", "is_moved"),
    [("-s 192.0.2.1/32", True), ("-p tcp --dport 443", True), ("-p udp --dport 443", False), ("-i eth0", False)],
)
def test_own_rule_moves_behind_a_denial_that_it_hides(
    rules: list[str], monkeypatch: pytest.MonkeyPatch, denial: str, is_moved: bool
) -> None:
    monkeypatch.setattr(ufw, "query_if_available", lambda command: "ufw allow 443/tcp comment 'shoal'")
    rules += ["-p tcp -m tcp --dport 443 -j ACCEPT", f"{denial} -j DROP"]
    sync.enable(["443/tcp"])
    assert (f"ufw delete allow 443/tcp\n{OPEN_443}" in refresh()) == is_moved


@given(before=RULE_LISTS, after=RULE_LISTS)
def test_chain_reaches_the_desired_order_without_ever_lacking_a_kept_rule(before: list[str], after: list[str]) -> None:
    table = FilterTable("iptables", "".join(f"-A SHOAL-UFW {rule}\n" for rule in before))
    chain = [*before]
    for command in plan_iptables(config.FirewallConfig(enabled=True), table, after, has_ufw=True):
        _, _, verb, _, number, *rule = command.split()
        if verb == "-I":
            assert int(number) <= len(chain) + 1
            chain.insert(int(number) - 1, *rule)
        else:
            del chain[int(number) - 1]
        assert set(before) & set(after) <= set(chain)
    assert chain == after


def test_development_node_closes_its_ports_until_it_is_a_regular_node_again(
    rules: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    sync.enable(["443/tcp"])
    with monkeypatch.context() as opened:
        opened.setattr(ufw, "query_if_available", lambda command: "ufw allow 443/tcp comment 'shoal'")
        commands = "\n".join(sync.refresh([], ["8080/tcp"], outbound_only=True))
    assert "ufw delete allow 443/tcp" in commands
    assert "ufw allow" not in commands
    assert OPEN_443 in refresh()


def test_ufw_rule_of_the_administrator_opens_a_published_port_of_a_development_node(rules: list[str]) -> None:
    rules += ["-s 192.0.2.1/32 -j DROP", "-p tcp -m tcp --dport 8080 -j ACCEPT"]
    commands = sync.plan_enable([], outbound_only=True).commands
    assert [command for command in commands if command.startswith("iptables -w -I SHOAL-UFW")] == [
        "iptables -w -I SHOAL-UFW 1 -s 192.0.2.1/32 -j DROP",
        "iptables -w -I SHOAL-UFW 2 -p tcp -m conntrack --ctorigdstport 8080 -j ACCEPT",
    ]


DENY_5432 = "-p tcp -m tcp --dport 5432 -j DROP"
INBOUND_FORWARDING = "--dst-group 0x5348 -j ACCEPT"


def write_config_of_0_7_0(restricted_ports: list[str] | None) -> None:
    stored = {"enabled": True, "ports": [], "service_ports": [], "bridges": [], "firewalld_entries": []}
    config.CONFIG_FILE.write_text(json.dumps({**stored, "restricted_ports": restricted_ports}))


def refresh_other_root(listening: list[str], in_use: list[str] | None) -> str:
    return "\n".join(sync.refresh([], listening, daemon=sync.DaemonFacts(has_other_root=True, ports_in_use=in_use)))


def test_upgrade_with_another_root_enforces_only_later_ufw_rules(rules: list[str]) -> None:
    write_config_of_0_7_0([])
    rules.append(DENY_5432)
    assert "5432" not in refresh_other_root([], [])
    assert "ufw's rule `deny 5432/tcp` is not in effect for published ports" in list_withheld()

    rules.append(DENY_5432.replace("5432", "6379"))
    commands = refresh_other_root([], [])
    assert "6379" in commands
    assert "5432" not in commands

    sync.enable([])
    assert "5432" in refresh_other_root([], [])
    assert list_withheld() == []


def test_upgrade_with_another_root_restores_only_outbound_connections_if_a_reboot_had_closed_all(
    rules: list[str],
) -> None:
    write_config_of_0_7_0([])
    commands = refresh_other_root([], [])
    assert "--src-group 0x5348 -j ACCEPT" in commands
    assert INBOUND_FORWARDING not in commands
    assert "published ports in chain FORWARD of iptables" in list_withheld()[0]
    assert INBOUND_FORWARDING in "\n".join(sync.plan_enable([]).commands)


def test_port_in_use_at_the_upgrade_stays_closed_until_it_is_requested_again(rules: list[str]) -> None:
    api = ["2376/tcp"]
    write_config_of_0_7_0([])
    for listening, in_use in (([], None), ([], api), (api, api), ([], None), ([], api), (api, api)):
        assert "2376" not in refresh_other_root(listening, in_use)
    refresh_other_root([], [])
    assert "ufw allow 2376/tcp" in refresh_other_root(api, api)


def test_root_that_moves_after_the_upgrade_withholds_nothing(rules: list[str]) -> None:
    write_config_of_0_7_0([])
    refresh()
    assert INBOUND_FORWARDING in refresh_other_root([], [])


@pytest.mark.parametrize("restricted_ports", [[], None])
def test_health_port_needs_consent_and_no_allow_list(rules: list[str], restricted_ports: list[str] | None) -> None:
    def is_opened(*, has_consent: bool) -> bool:
        daemon = sync.DaemonFacts(health_port="443/tcp", opens_health_port=has_consent)
        return OPEN_443 in sync.refresh([], daemon=daemon)

    write_config_of_0_7_0(restricted_ports)
    assert not is_opened(has_consent=False)
    assert list_withheld() == ["Shoal's rule that opens port 443/tcp is not in effect"]
    assert is_opened(has_consent=True)
    rules.append(ALLOW_LIST)
    assert not is_opened(has_consent=True)


@given(enforced=RULE_LISTS, seen=RULE_LISTS, desired=RULE_LISTS)
def test_only_changed_ufw_rules_change_their_effect(enforced: list[str], seen: list[str], desired: list[str]) -> None:
    assert follow_ufw_changes(enforced, seen, seen) == enforced
    added = {*desired} - {*seen}
    deleted = {*seen} - {*desired}
    assert {*follow_ufw_changes(enforced, seen, desired)} == ({*enforced} - deleted) | added
