"""Follows the guide on logs in a cluster whose application runs on a worker."""

import json
from pathlib import Path

from examples.lab.layout import OUTSIDE
from tests.harness.certificates import CertificateAuthority
from tests.harness.lab import ClusterLab, lab
from tests.harness.log_collector import EXAMPLE, GUIDE, LogReceiver, log_receiver, read_guide_settings, write_base_image
from tests.harness.manual import Reader, parse_blocks
from tests.harness.wait import until

SHOP = """
name: shop
services:
  web:
    image: busybox
    pull_policy: never
    stop_signal: KILL
    command: httpd -f -p 80 -h /www
    configs: [{source: page, target: /www/cgi-bin/index.cgi, mode: 0755}]
    deploy: {placement: {constraints: [node.role == worker]}}
    x-shoal: {web: "shop.internal:80"}
configs:
  page: {file: page}
"""
FAILING_PAGE = """#!/bin/sh
cat > /proc/1/fd/2 <<END
handling a request
Traceback (most recent call last):
  File "shop.py", line 7, in checkout
KeyError: 'cart'
END
printf 'Status: 500 Internal Server Error\\r\\n\\r\\n'
"""
REQUEST = "curl -ks -o /dev/null -w '%{http_code}' --resolve shop.internal:443:127.0.0.1 https://shop.internal"


def set_up_collector(hosts: ClusterLab, reader: Reader, receiver: LogReceiver) -> None:
    reader.run(f"cp {EXAMPLE}/* .")
    reader.run_block("shoal env set", {"https://logs.example.com/ingest": receiver.url})
    for host in hosts.hosts:
        host.run("sh", "-c", "mkdir -p /etc/shoal; cat > /etc/shoal/shoald.toml", stdin=read_guide_settings())
        host.stop()
        host.start()
    hosts.cluster.until_running("logs_collector", 2)


def find_failed_requests(reader: Reader) -> None:
    reader.run("mkdir shop")
    reader.write_file("shop/compose.yaml", SHOP)
    reader.write_file("shop/page", FAILING_PAGE)
    reader.run("cd shop; shoal up --wait")
    until(lambda: reader.run(f"{REQUEST}/other/ || true") == "500", "the shop responds")
    reader.run(f"for _ in 1 2 3; do {REQUEST}/checkout/; done")
    until(lambda: reader.run("shoal web requests --path /checkout --format '{{.Count}}'") == "3\n", "all are counted")
    assert "/other" not in reader.run_through("shoal web requests")


def search_logs(hosts: ClusterLab, reader: Reader) -> None:
    live = reader.run_through("shoal logs")
    assert "web.1 | --\n" in live
    assert "handling" not in live
    assert reader.run("cd shop; shoal compose logs --index 1 --grep KeyError -C 2 -A 0 web") == live
    assert reader.run("shoal stack logs --tail 2 --grep KeyError -C 5 shop").count("\n") == 2
    followed = reader.run("head -n2 <(exec shoal logs -f --tail 4 --grep handling -A 1 shop_web 2>&1); kill $!")
    assert followed == "web.1 | handling a request\nweb.1 | Traceback (most recent call last):\n"
    container = hosts.workers[0].docker("ps", "-q", "--filter", "name=shop_web").strip()
    assert reader.run(f"shoal logs --grep KeyError -B 2 {container}") == live.replace("web.1 | ", "")

    reader.run("shoal down -p shop")
    until(lambda: not hosts.workers[0].docker("ps", "-aq", "--filter", "name=shop_web"), "its log is archived")
    assert reader.run("shoal stack logs --grep KeyError -B 2 shop") == live


def test_logs_guide_finds_an_error_and_exports_its_lines(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path / "ca")
    with lab(managers=1, workers=1) as hosts:
        hosts.load(write_base_image(ca))
        rack = Path(f"/proc/{hosts.rack.require_init().pid}/ns/net")
        with log_receiver(ca, rack, OUTSIDE) as receiver, Reader(hosts, "docs/guides/logs.md") as reader:
            set_up_collector(hosts, reader, receiver)
            find_failed_requests(reader)
            search_logs(hosts, reader)

            [sample] = [json.loads(block.text) for block in parse_blocks(GUIDE) if block.language == "json"]
            entry = until(
                lambda: [each for each in receiver.entries if each["message"] == sample["message"]], "it arrives"
            )[0]
            assert entry == sample | {"time": entry["time"], "task": entry["task"], "node": hosts.workers[0].name}
            assert entry["task"].startswith("shop_web.1.")
