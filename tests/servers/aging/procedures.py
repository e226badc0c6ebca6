"""Follows the guides' procedures for an application. `Site.run` runs the steps that a guide gives only in prose."""

import os
import shutil

from tests.databases.life.site import require, retry
from tests.harness.conda import install_package
from tests.projects.mirror import publish_images
from tests.projects.standin_images import postgres_18_image
from tests.servers.aging.procedure import procedure
from tests.servers.aging.site import CheckFailed, Site, expect_text
from tests.servers.aging.visitor import Visitor


def deploy_gallery(site: Site) -> None:
    """Start the tutorial, with one server."""
    first = site.servers.hosts[0]
    addresses = {"root@203.0.113.1 root@203.0.113.2 root@203.0.113.3": site.servers.address(first)}
    tutorial = site.guide("tutorial", addresses)
    tutorial.run_block("shoal cluster create")
    site.set_members([first])

    tutorial.write_file("../roots.pem", site.ca.roots)
    tutorial.run(f"shoal web update --acme {site.ca.directory} --acme-roots ../roots.pem")
    tutorial.run_block("shoal up --wait")


def _change_title(site: Site) -> str:
    title = f"<title>Release {os.urandom(3).hex()}"
    site.run(f"sed -i 's/<title>[^<]*/{title}/' app/gallery.py")
    return title


def _read_title(visitor: Visitor) -> str:
    return next(line for line in visitor.read_page().splitlines() if line.startswith("<title>"))


def _wait_for_first_backup(site: Site) -> None:
    """Wait for the schedule, because a manual backup or restore cannot run during its backup."""

    def require_backup() -> None:
        media = next(volume for volume in site.volumes() if volume["Name"] == "gallery_path.media")
        require(media.get("BackedUp"), f"./media has no backup: {media}")

    retry(require_backup)


# The tutorial


@procedure(once=True, weight=40)
def add_backup_target(site: Site, _: Visitor, __: int) -> None:
    site.guide("tutorial").run_block("shoal volume target add")


@procedure("add_backup_target", once=True, weight=40, deploys=True)
def go_to_production(site: Site, _: Visitor, __: int) -> None:
    tutorial = site.guide("tutorial")
    tutorial.edit_file("# compose.production.yaml")
    tutorial.run_block("shoal env set COMPOSE_FILE")
    site.has_domain = True
    site.history.is_database_replicated = True
    _wait_for_first_backup(site)


@procedure("go_to_production", weight=1)
def schedule_cluster_backup(site: Site, _: Visitor, __: int) -> None:
    site.guide("recovery").run_block("shoal cluster backup-schedule set")


@procedure(deploys=True, weight=1)
def replace_variable(site: Site, _: Visitor, __: int) -> None:
    site.guide("tutorial").run_block("DJANGO_SECRET_KEY --apply")


@procedure("go_to_production", weight=4, uploads=False)
def restore_deleted_photos(site: Site, _: Visitor, __: int) -> None:
    site.guide("tutorial").run_block("rm -r /srv/media/photos")
    expect_text("photo-", site.run("shoal exec web ls /srv/media/photos | tail -1"))


# Updates


@procedure(weight=4, deploys=True)
def release(site: Site, visitor: Visitor, _: int) -> None:
    title = _change_title(site)
    site.guide("update").run_block("shoal plan")
    expect_text(title, visitor.read_page())


@procedure(when=lambda history: history.last_deploy == "release", weight=8, deploys=True)
def roll_back(site: Site, visitor: Visitor, _: int) -> None:
    title = _read_title(visitor)
    site.guide("update").run_block("shoal rollback")
    if _read_title(visitor) == title:
        raise CheckFailed(f"the site still shows {title} after the rollback")


@procedure(weight=1)
def scale(site: Site, _: Visitor, __: int) -> None:
    site.guide("update").run_block("shoal service scale")


@procedure("go_to_production", once=True, deploys=True)
def approve_canary(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("update")
    guide.edit_file("canary: 1")
    guide.run_block("shoal service approve")


@procedure("go_to_production", once=True, deploys=True)
def add_migration(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("deploy")
    guide.edit_file("migrate:")
    guide.run_command("shoal up --wait")


@procedure("go_to_production", deploys=True)
def run_scheduled_job(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("deploy")
    guide.edit_file("cleanup:")
    expect_text("removed expired sessions", guide.run_block("shoal service run"))


# Daily tasks


@procedure(weight=1)
def look_around(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("daily")
    guide.run_block("shoal compose ps", {"shoal status": "shoal status || true"})  # replicas may be missing
    guide.run_block("shoal logs --tail")
    site.guide("monitoring").run_block("shoal node stats")


@procedure(deploys=True)
def run_command(site: Site, _: Visitor, __: int) -> None:
    expect_text("Python 3", site.guide("daily").run_block("shoal compose run"))


@procedure(uploads=False)
def load_dump(site: Site, _: Visitor, __: int) -> None:
    site.guide("daily").run_block("pg_restore")


@procedure(deploys=True)
def undo_variable(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("daily")
    guide.run_block("--apply")
    guide.run("shoal rollback --yes")


@procedure()
def restart_and_scale(site: Site, _: Visitor, __: int) -> None:
    site.guide("daily").run_block("shoal restart")


@procedure("go_to_production", weight=1)
def show_maintenance_page(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("daily")
    expect_text("maintenance (503)", guide.run_block("maintenance on"))
    guide.run_block("maintenance off")


# Routes and secrets


@procedure("go_to_production", deploys=True)
def protect_path(site: Site, visitor: Visitor, _: int) -> None:
    guide = site.guide("https")
    guide.edit_file("basic_auth_secret")
    output = guide.run_block("admins.htpasswd")
    expect_text(_read_title(visitor), output)


@procedure("go_to_production", once=True, weight=1)
def trust_load_balancer(site: Site, _: Visitor, __: int) -> None:
    site.guide("https").run_block("--trusted")


@procedure("go_to_production", deploys=True)
def rotate_secret(site: Site, _: Visitor, __: int) -> None:
    key = os.urandom(8).hex()
    guide = site.guide("variables")
    guide.run_block("pass show", {"pass show gallery/api-key": f"echo {key}"})
    guide.edit_file("api_key")
    expect_text(key, site.run("shoal up --wait; shoal exec web cat /run/secrets/api_key"))


# Backups


@procedure("go_to_production", uploads=False)
def back_up_and_restore(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("backup")
    guide.run_block("shoal volume snapshots")
    guide.run_block("--in-place")


@procedure("go_to_production", weight=1)
def verify_backup(site: Site, _: Visitor, __: int) -> None:
    site.guide("backup").run_block("shoal volume check")


@procedure("go_to_production", weight=1)
def back_up_cluster(site: Site, _: Visitor, __: int) -> None:
    expect_text("gallery_web", site.guide("recovery").run_block("shoal cluster verify"))


# PostgreSQL


@procedure("go_to_production", when=lambda history: history.is_database_replicated, weight=1, deploys=True)
def replicate_dumps(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("databases")
    guide.edit_file("pre_copy")
    guide.run_command("shoal up --wait")
    site.history.is_database_replicated = False


@procedure("go_to_production", when=lambda history: not history.is_database_replicated, weight=6, deploys=True)
def replicate_database(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("databases")
    guide.edit_file("{copies: 2}")
    guide.run_block("shoal volume ls --cluster")
    site.history.is_database_replicated = True


@procedure(deploys=True)
def rotate_database_password(site: Site, _: Visitor, __: int) -> None:
    site.guide("postgres").run_block("ALTER ROLE")


@procedure("go_to_production", once=True, weight=1, deploys=True)
def upgrade_postgres(site: Site, _: Visitor, __: int) -> None:
    publish_images(site.servers.lab, {"library/postgres:18": postgres_18_image(install_package("postgresql=18"))})
    guide = site.guide("postgres")
    guide.run_block("shoal stop web")
    guide.run_block("postgres:18")
    guide.run_block("ANALYZE")
    site.database_path = "postgres18"
    site.push()
    if site.history.has_done("follow_repository"):
        site.guide("git").run_command("shoal stack sync")

    retry(lambda: require(site.database_volume().get("BackedUp"), "the new volume has no backup"))
    guide.run_block("shoal volume rm")


# Staging


@procedure(weight=1)
def deploy_staging(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("staging")
    if site.history.has_done("deploy_staging"):  # a new password would lock it out of its database
        guide.run_command("shoal up -p staging")
    else:
        guide.edit_file("# compose.staging.yaml")
        guide.run_block("shoal up -p staging")


@procedure("deploy_staging", weight=1)
def copy_to_staging(site: Site, _: Visitor, __: int) -> None:
    site.guide("staging").run_block("staging_db")


# Users, CI, Git and monitoring


@procedure(weight=4, once=True)
def enable_remote_access(site: Site, _: Visitor, __: int) -> None:
    site.guide("cluster").run_block("shoal cluster api enable")


@procedure("enable_remote_access", "go_to_production", once=True, deploys=True)
def add_user(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("users")
    guide.run_block("shoal user create")
    guide.run_block("shoal context import")


@procedure("add_user", weight=1)
def change_access(site: Site, _: Visitor, __: int) -> None:
    site.guide("users").run_block("shoal user renew")


@procedure(once=True, weight=1)
def share_network(site: Site, _: Visitor, __: int) -> None:
    site.guide("users").run_block("shoal network create")


@procedure("enable_remote_access", "go_to_production", deploys=True)
def deploy_from_ci(site: Site, visitor: Visitor, choice: int) -> None:
    home = site.directory.parent / "ci"
    managers = site.managers()
    addresses = {"203.0.113.1": managers[choice % len(managers)].ip}
    title = _change_title(site)
    site.commit()

    job = site.guide("ci", addresses, home)
    credentials = home / ".exports"
    kept = credentials.read_text() if credentials.exists() else ""
    shutil.rmtree(home, ignore_errors=True)
    site.run(f"git clone -q . {home}")
    if kept:
        credentials.write_text(kept)
    else:
        job.run_block("shoal user create")
    job.run_block("shoal up --wait")
    expect_text(title, visitor.read_page())


@procedure("go_to_production", once=True, deploys=True)
def follow_repository(site: Site, _: Visitor, __: int) -> None:
    site.push()
    guide = site.guide("git")
    guide.write_file("token.txt", "first-token")
    guide.run_block("--branch main")


@procedure("follow_repository", once=True, deploys=True)
def rotate_git_token(site: Site, _: Visitor, __: int) -> None:
    guide = site.guide("git")
    guide.write_file("token.txt", "second-token")
    guide.run_block("shoal secret rm")


@procedure("follow_repository", deploys=True)
def push_commit(site: Site, visitor: Visitor, _: int) -> None:
    title = _change_title(site)
    site.push()
    site.guide("git").run_command("shoal stack sync")
    expect_text(title, visitor.read_page())


@procedure(once=True)
def add_notifications(site: Site, _: Visitor, __: int) -> None:
    site.guide("monitoring").run_block("shoal notify test")


@procedure("enable_remote_access", once=True, weight=1)
def add_prometheus(site: Site, _: Visitor, __: int) -> None:
    site.guide("monitoring").run_block("shoal user create prometheus")
