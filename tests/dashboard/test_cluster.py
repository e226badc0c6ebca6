"""Tests each dashboard action on a real cluster, checking the managers' state and that the page updates without a reload."""

import re

import pytest
from playwright.sync_api import expect

from tests.dashboard.browser import navigate
from tests.dashboard.live_node import DESKTOP, PHONE, XSS_PAYLOAD, button, open_dashboard
from tests.harness.cluster import daemon_cluster
from tests.harness.images import busybox_archive
from tests.harness.ports import free_port
from tests.harness.registry import docker_registry
from tests.harness.services import Services
from tests.harness.wait import until


@pytest.fixture(scope="module")
def cluster():
    """Start a manager and a worker, both with the busybox image."""
    with daemon_cluster(1, 1) as started:
        for daemon in started.daemons:
            daemon.docker("load", "-i", str(busybox_archive()))
        yield started


@pytest.fixture(scope="module")
def page(cluster, browser):
    with open_dashboard(browser, cluster[0]) as dashboard:
        yield dashboard


@pytest.fixture
def services(cluster):
    client = Services(cluster[0])
    yield client
    client.remove_all()
    client.close()
    until(
        lambda: not cluster[0].call_api("/tasks") and not cluster[1].call_api("/containers/json", all="1"),
        "the tasks are deleted, also on the worker",
    )


def desired_replicas(services, name):
    return services.inspect(name)["Spec"]["Mode"]["Replicated"]["Replicas"]


def test_overview_lists_failures_first_with_reason(page, services):
    """The reason contains markup from the user's command, which must be escaped."""
    navigate(page, "")
    expect(page.get_by_role("heading", name="Cluster is healthy")).to_be_visible()
    expect(page.locator(".overview-card")).to_have_count(2)
    services.create("fine", "--replicas", "2")
    services.create("broken", "--restart-condition", "none", command=(XSS_PAYLOAD,))
    problems = page.get_by_role("region", name="Problems")
    expect(problems.get_by_role("link").first).to_contain_text("service broken has 0 of 1 tasks running")
    expect(problems.get_by_role("link").first).to_contain_text("<b>bold</b>")
    assert page.locator("main b, main img").count() == 0
    problems.get_by_role("link").first.click()
    expect(page.locator("h1")).to_have_text("broken")
    expect(page.locator(".notice")).to_contain_text("<b>bold</b>")


def test_overview_shows_exactly_the_findings_of_status(cluster, page, services):
    navigate(page, "")
    services.create("unplaced", "--constraint", "node.labels.missing==true")
    services.create("partial", "--replicas", "3", "--replicas-max-per-node", "1")
    rows = page.get_by_role("region", name="Problems").get_by_role("listitem")

    def shows_both_findings():
        problems = cluster[0].call_api("/shoal/v1/cluster/status")["Problems"]
        expected = [f"{each['Text']}Suggested fix: {each['Remedy'].replace('`', '')}" for each in problems]
        levels = [each["Level"] for each in problems if not each["InProgress"]]
        return levels == ["error", "warning"] and rows.all_text_contents() == expected

    until(shows_both_findings, "the overview shows an error and a warning", every=0.2)
    expect(rows.locator(".status")).to_have_class(["status bad", "status warn"])
    services.remove_all()
    expect(page.get_by_role("heading", name="Cluster is healthy")).to_be_visible()
    expect(rows).to_have_count(0)


def test_overview_lists_a_load_notice_while_the_cluster_stays_healthy(cluster, page):
    """A real notice takes ten minutes, so the test adds one to the response."""
    notice = {"Level": "warning", "Check": "load", "Text": "CPU usage has been high", "Remedy": "add capacity"}
    notice |= {"SubjectType": "node", "Subject": "node1", "Stack": "", "InProgress": False}
    status = cluster[0].call_api("/shoal/v1/cluster/status") | {"Problems": [], "Notices": [notice]}
    navigate(page, "")
    rows = page.get_by_role("region", name="Problems").get_by_role("listitem")

    page.route("**/cluster/status", lambda route: route.fulfill(json=status))
    try:
        expect(rows).to_contain_text([notice["Text"]])
        expect(page.get_by_role("heading", name="Cluster is healthy")).to_be_visible()
    finally:
        page.unroute("**/cluster/status")
    expect(rows).to_have_count(0)


def test_scaling(page, services):
    id = services.create("web")
    navigate(page, "services", id)
    tasks = page.get_by_role("table", name="Task history by slot")
    expect(tasks.get_by_text("running")).to_have_count(1)
    button(page, "Scale").click()
    page.get_by_label("Replicas", exact=True).fill("3")
    button(page, "Scale to 3 replicas").click()
    expect(tasks.get_by_text("running")).to_have_count(3)
    assert desired_replicas(services, "web") == 3


def test_approving_an_update(cluster, page, services):
    """The page compares both versions before approval."""
    id = services.create("web", "--replicas", "2", "--update-monitor", "100ms")
    services.until_running("web", 2)
    cluster[0].shoal("service", "update", "--update-canary", "1", "--env-add", "V=2", "web")
    navigate(page, "services", id)
    expect(page.locator("h1 + *")).to_contain_text("awaiting approval")
    versions = page.get_by_role("table", name="Version comparison")
    expect(versions.get_by_role("row", name=re.compile("New 1 0 0"))).to_be_visible()
    expect(versions.get_by_role("row", name=re.compile("Previous 1 0 0"))).to_be_visible()
    button(page, "Approve").click()
    services.until_update("web", "completed")
    expect(versions).to_have_count(0)


def test_running_a_job_now(cluster, page, services):
    job = ("--name", "backup", "--schedule", "@yearly", "busybox", "sh", "-c", "echo no room; exit 28")
    id = cluster[0].shoal("service", "create", "--detach", "--no-resolve-image", *job).stdout.strip()
    navigate(page, "services", id)
    expect(page.get_by_text("Next run")).to_be_visible()
    button(page, "Run now").click()
    runs = page.get_by_role("table", name="Recent runs")
    expect(runs.get_by_role("row", name=re.compile("1 failed 28"))).to_be_visible()
    expect(runs.get_by_text("exit 28: no room")).to_be_visible()


def test_rebalancing(cluster, page, services):
    manager, worker = cluster[0], cluster.node_id(cluster[1])
    manager.docker("node", "update", "--availability", "pause", worker)
    services.create("web", "--replicas", "2", "--update-monitor", "100ms")
    services.until_running("web", 2)
    manager.docker("node", "update", "--availability", "active", worker)
    navigate(page, "nodes")
    button(page, "Rebalance").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("row", name=re.compile(r"web\.\d"))).to_have_count(1)
    dialog.get_by_label("Rebalance automatically").check()
    button(dialog, "Move tasks").click()
    until(lambda: worker in {task["NodeID"] for task in services.running("web")}, "a task has moved")
    assert manager.call_api("/shoal/v1/cluster/balance")["Always"]
    manager.shoal("swarm", "update", "--rebalance=false")


def test_registry_credentials_list_tracks_login_and_logout(cluster, page):
    manager, port = cluster[0], free_port()
    navigate(page, "images")
    row = page.get_by_role("table", name="Registry credentials").get_by_role(
        "row", name=f"localhost:{port} healthy robot"
    )
    with docker_registry(manager, port, account=("robot", "hush")):
        manager.shoal("registry", "login", "-u", "robot", "--password-stdin", f"localhost:{port}", stdin="hush")
    expect(row).to_be_visible()
    manager.shoal("registry", "logout", f"localhost:{port}")
    expect(row).to_have_count(0)


def test_updating_and_rolling_back(page, services):
    """The dialog previews the changes."""
    id = services.create("web", "--env", "MODE=fast", "--env", "KEPT=1")
    navigate(page, "services", id)
    button(page, "Update").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_text("No changes.")).to_be_visible()
    dialog.get_by_label("Edit masked values").check()
    dialog.get_by_label("Environment").fill(f"MODE={XSS_PAYLOAD}\nKEPT=1")
    dialog.get_by_label("Replicas", exact=True).fill("2")
    plan = dialog.locator(".plan")
    expect(plan).to_contain_text("environment.MODE")
    expect(plan).to_contain_text("replicas")  # the preview has both edits, and will not be replaced
    dialog.get_by_label("Show values").check()
    expect(plan.locator("ins").filter(has_text="<b>bold</b>")).to_be_visible()
    expect(plan).to_contain_text("1 task restarts: environment.MODE")
    button(dialog, "Update").click()
    expect(dialog).to_be_hidden()
    spec = services.inspect("web")["Spec"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Env"] == [f"MODE={XSS_PAYLOAD}", "KEPT=1"]
    assert desired_replicas(services, "web") == 2

    button(page, "Roll back").click()
    dialog.get_by_label("Show values").check()
    expect(dialog.get_by_text("fast")).to_be_visible()
    button(dialog, "Roll back").click()
    expect(dialog).to_be_hidden()
    assert services.inspect("web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["MODE=fast", "KEPT=1"]


def test_all_settings_are_shown_and_kept(page, services):
    """An update preserves the service fields that the form does not cover."""
    id = services.create_through_api(
        {"Env": ["A=1"], "Ulimits": [{"Name": "nofile", "Soft": 5, "Hard": 6}], "Hostname": "www"}, Name="web"
    )
    navigate(page, "services", id)
    expect(page.get_by_role("region", name="Container")).to_contain_text("sleep 100000")
    page.get_by_label("Show all settings and values").check()
    expect(page.get_by_role("region", name="Other")).to_contain_text("nofile")
    button(page, "Update").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_text("Resources", exact=True).click()
    dialog.get_by_label("Memory limit").fill("much")
    expect(dialog.get_by_text('Invalid size "much"')).to_be_visible()
    dialog.get_by_label("Memory limit").fill("64M")
    expect(dialog.locator(".plan")).to_contain_text("deploy.resources.limits.MemoryBytes")
    button(dialog, "Update").click()
    expect(dialog).to_be_hidden()
    template = services.inspect("web")["Spec"]["TaskTemplate"]
    assert template["Resources"]["Limits"]["MemoryBytes"] == 64 << 20
    assert template["ContainerSpec"]["Ulimits"][0]["Hard"] == 6
    assert template["ContainerSpec"]["Hostname"] == "www"
    expect(page.get_by_role("region", name="Resources")).to_contain_text("64M")


def test_create_secret_show_its_services_and_remove_it(page, cluster, services):
    navigate(page, "secrets")
    button(page, "Create").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("password")
    dialog.get_by_label("Content").fill("geheim ü")
    button(dialog, "Create").click()
    row = page.get_by_role("table", name="Secrets").locator("tbody tr")
    expect(row).to_contain_text("unused")
    services.create("web", "--secret", "password")
    expect(row.get_by_role("link", name="web")).to_be_visible()
    expect(button(page, "Remove password")).to_have_count(0)
    services.remove("web")
    button(page, "Remove password").click()
    button(dialog, "Remove").click()
    expect(page.get_by_text("No secrets yet")).to_be_visible()
    assert cluster[0].call_api("/secrets") == []


def test_standalone_container_logs_stop_start_and_remove(page, cluster):
    cluster[0].launch("own", "sh", "-c", "echo here I am; sleep 100000")
    navigate(page, "containers")
    page.get_by_role("link", name="own").click()
    expect(page.locator("h1")).to_have_text("own")
    page.get_by_role("link", name="Logs", exact=True).last.click()
    expect(page.locator(".logs-text").filter(has_text="here I am")).to_be_visible()
    page.go_back()
    button(page, "Stop").click()
    button(page, "Start").click()
    expect(button(page, "Stop")).to_be_visible()
    button(page, "Remove").click()
    button(page.get_by_role("dialog"), "Remove").click()
    expect(page.get_by_text("No standalone containers")).to_be_visible()


def test_update_to_missing_image_shows_error(page, services):
    """No registry has the image, so the tag stays as entered and the page shows why no task runs."""
    id = services.create("web")
    navigate(page, "services", id)
    button(page, "Update").click()
    page.get_by_label("Image").fill("localhost:1/none:2")
    button(page.get_by_role("dialog"), "Update").click()
    expect(page.get_by_role("dialog")).to_be_hidden()
    expect(page.locator("main").get_by_text("localhost:1/none:2").first).to_be_visible()
    expect(page.locator(".notice")).to_be_visible()


def test_restarting_and_removing(page, services):
    id = services.create("web")
    navigate(page, "services", id)
    expect(page.get_by_text("running, 1 of 1")).to_be_visible()
    before = page.locator("tbody a").first.get_attribute("href")
    button(page, "Restart").click()
    button(page.get_by_role("dialog"), "Restart").click()
    expect(page.locator("tbody a").first).not_to_have_attribute("href", before)
    button(page, "Remove").click()
    button(page.get_by_role("dialog"), "Remove").click()
    expect(page.locator("h1")).to_have_text("Services")
    assert services.api.services() == []


def test_task_page_shows_slot_history(page, services):
    id = services.create("web", command=("sh", "-c", "sleep 1; exit 3"))
    navigate(page, "services", id)
    expect(page.locator(".services-strip a.bad").first).to_be_attached()
    page.locator("tbody a").first.click()
    expect(page.locator("h1")).to_have_text("web.1")
    expect(page.get_by_role("table", name="Tasks").get_by_text(re.compile("exit")).first).to_be_visible()


def test_events_of_tasks_on_other_nodes(page, cluster, services):
    """Health check execs are not listed."""
    worker = cluster.node_id(cluster[1])
    services.create("web", "--constraint", f"node.id=={worker}", "--health-cmd", "true", "--health-interval", "100ms")
    services.until_running("web", 1)
    navigate(page, "events")
    rows = page.get_by_role("table", name="Events").locator("tbody tr")
    expect(rows.filter(has_text="task running")).to_contain_text("web.1")
    (container,) = cluster[1].docker("ps", "-q").split()
    cluster[1].docker("kill", container)
    expect(rows.filter(has_text="task failed")).to_contain_text("exit (137)")
    page.set_viewport_size(PHONE)
    expect(rows.get_by_text("exit (137)")).to_be_visible()
    page.set_viewport_size(DESKTOP)
    expect(rows.filter(has_text="container exec")).to_have_count(0)


def test_pause_drain_and_activate_node(page, cluster, services):
    worker = cluster.node_id(cluster[1])
    services.create("web", "--replicas", "4")
    navigate(page, "nodes", worker)
    tasks = page.get_by_role("table", name="Tasks")
    expect(tasks.get_by_text("running").first).to_be_visible()
    button(page, "Pause").click()
    expect(page.locator(".properties")).to_contain_text("paused")
    button(page, "Drain").click()
    button(page.get_by_role("dialog"), "Drain").click()
    expect(page.get_by_text("No tasks on this node")).to_be_visible()
    button(page, "Activate").click()
    expect(page.locator(".properties")).to_contain_text("active")


def test_promote_and_demote_node(page, cluster):
    worker = cluster.node_id(cluster[1])
    navigate(page, "nodes", worker)
    button(page, "Promote").click()
    button(page.get_by_role("dialog"), "Promote").click()
    expect(button(page, "Demote")).to_be_visible()
    cluster.until_nodes(cluster[0], 2, managers=2)
    button(page, "Demote").click()
    button(page.get_by_role("dialog"), "Demote").click()
    expect(button(page, "Promote")).to_be_visible()
    cluster.until_nodes(cluster[0], 2, managers=1)


def test_usage_charts_show_cpu_and_memory(page, cluster, services):
    services.create("busy", command=("sh", "-c", "while :; do :; done"))
    navigate(page, "usage")
    chart = page.get_by_role("img", name=re.compile(r"^busy: [0-9.]+ cores"))
    expect(chart).to_be_visible()
    expect(page.get_by_role("img", name=re.compile(r"^Memory: [0-9.]+ [MG]iB"))).to_be_visible()


def test_usage_history_chart(page, cluster):
    def has_history():
        return any(node["Points"] for node in cluster[0].call_api("/shoal/v1/cluster/usage/history")["Nodes"])

    # The page loads the history only once, and nodes report their usage every 5 minutes.
    until(has_history, "a node has reported its usage", timeout=330, every=0.5)
    navigate(page, "usage")
    button(page, "Nodes").click()
    button(page, "Day").click()
    expect(page.get_by_role("img", name=re.compile(r"^.+: [0-9.]+ cores")).first).to_be_visible()


def test_add_test_and_remove_notification_receiver(page, cluster):
    navigate(page, "notify")
    button(page, "Add").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("ops")
    dialog.get_by_role("textbox", name="URL").fill("https://127.0.0.1:1/secret")
    dialog.get_by_label("quorum").check()
    button(dialog, "Add").click()
    expect(page.get_by_role("cell", name="https://127.0.0.1:1", exact=True)).to_be_visible()
    button(page, "Test").click()
    expect(page.locator(".toasts")).to_contain_text("failed to send notification to https://127.0.0.1:1")
    expect(page.get_by_role("table", name="Receivers")).to_contain_text("failing")
    button(page, "Remove").click()
    button(page.get_by_role("dialog"), "Remove").click()
    expect(page.get_by_text("No notification receivers")).to_be_visible()


def test_heartbeat_receiver_drops_the_topics_that_were_chosen_first(page, cluster):
    navigate(page, "notify")
    button(page, "Add").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("alive")
    dialog.get_by_role("textbox", name="URL").fill("https://127.0.0.1:1/secret")
    dialog.get_by_label("quorum").check()
    dialog.get_by_label("Format").select_option("heartbeat")
    button(dialog, "Add").click()
    expect(page.get_by_role("cell", name="heartbeat every minute")).to_be_visible()
    button(page, "Remove").click()
    button(page.get_by_role("dialog"), "Remove").click()
    expect(page.get_by_text("No notification receivers")).to_be_visible()


def test_stack_rollback_and_removal(page, cluster, services, tmp_path):
    """The task stays on one node: both daemons share a network namespace, so one would delete the other's bridge."""
    file = tmp_path / "compose.yaml"
    for mode in ("one", "two"):
        file.write_text(
            f"services:\n  web:\n    image: busybox:latest\n    command: sleep 1000\n    environment: {{MODE: {mode}}}\n"
            "    deploy: {placement: {constraints: [node.role == manager]}}\n"
        )
        result = cluster[0].shoal("up", "-d", "-f", str(file), "-p", "shop")
        assert result.returncode == 0, result.stderr
    navigate(page, "stacks")
    page.get_by_role("link", name="shop", exact=True).click()
    expect(page.get_by_role("link", name="shop_web")).to_be_visible()
    page.get_by_role("link", name="Deploys").click()
    button(page, "Roll back").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_text("environment.MODE").first).to_be_visible()
    button(dialog, "Roll back").click()
    expect(dialog).to_be_hidden()
    until(
        lambda: services.inspect("shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["MODE=one"],
        "the stack is rolled back",
    )
    button(page, "Remove").click()
    button(page.get_by_role("dialog"), "Remove").click()
    expect(page.get_by_text("No stacks yet")).to_be_visible()


def test_volume_replication_backup_move_and_removal(cluster, page, services, tmp_path):
    node = cluster[0]
    node.call_api("/shoal/v1/volumes/targets", method="POST", body={"Name": "nas", "Repository": str(tmp_path / "nas")})
    services.create("db", "--mount", "type=volume,source=data,target=/data,volume-label=shoal.copies=1")
    navigate(page, "volumes")
    row = page.get_by_role("table", name="Volumes").locator("tbody tr:not(.table-reason)").filter(has_text="data")
    expect(row).to_contain_text("replicated")
    row.get_by_role("link", name="data", exact=True).click()
    replicas = page.get_by_role("table", name="Replicas")
    expect(replicas).to_contain_text("ready")

    button(page, "Back up").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_label("Backup target")).to_have_value("nas")
    button(dialog, "Back up").click()
    expect(page.get_by_text("Backed up data to nas.")).to_be_visible()

    def primary_ids():
        return [volume["HomeID"] for volume in node.call_api("/shoal/v1/cluster/volumes") if volume["Name"] == "data"]

    before = primary_ids()
    button(page, "Move").click()
    button(dialog, "Move").click()
    until(lambda: primary_ids() != before, "the volume has moved")
    expect(button(page, "Move")).to_be_visible()

    page.get_by_role("table", name="Backups").get_by_role("button", name="Restore").click()
    button(dialog, "Replace data").click()
    expect(page.locator(".toasts")).to_contain_text("Restored data.")
    services.until_running("db", 1)
    page.get_by_role("button", name="Remove data.before-").click()
    button(dialog, "Remove").click()
    expect(page.get_by_role("table", name="Previous data")).to_have_count(0)

    services.remove_all()
    button(page, "Remove").click()
    button(dialog, "Remove").click()
    expect(page.get_by_text("Removed data.", exact=True)).to_be_visible()
    until(lambda: not primary_ids(), "the volume is deleted")
