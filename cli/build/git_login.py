"""Passes the credentials of a Git URL to git through its environment, because every local user can read a process's arguments."""

from __future__ import annotations

from contextlib import suppress

from common.fs.gitsource import GitLogin, split_git_login, user_git_environment
from common.process_arguments import mask_process_command_line

_HELPER = """!f() { printf 'username=%s\\npassword=%s\\n' "$SHOAL_GIT_NAME" "$SHOAL_GIT_PASSWORD"; }; f"""


def hide_git_login(url: str) -> GitLogin:
    """Split the credentials off the URL, and mask them in this process's arguments."""
    login = split_git_login(url)
    if login.url != url:
        with suppress(OSError):  # only Linux has /proc
            mask_process_command_line()
    return login


def list_git_environments(login: GitLogin) -> list[dict[str, str]]:
    """Return the environments to try. As git does, send the URL's credentials first, and then look up the name's password."""
    if not (login.name or login.password):
        return [user_git_environment()]

    section = "credential." + "/".join(login.url.split("/")[:3])
    # The empty helper turns off the user's own, which could store the credentials.
    from_url = _with_settings(f"{section}.helper=", f"{section}.helper={_HELPER}")
    from_url |= {"SHOAL_GIT_NAME": login.name, "SHOAL_GIT_PASSWORD": login.password}
    if login.password:
        return [from_url]
    return [from_url, _with_settings(f"{section}.username={login.name}")]


def _with_settings(*settings: str) -> dict[str, str]:
    """Return the environment that `git -c` would create. GIT_CONFIG_COUNT needs git 2.31."""
    environment = user_git_environment()
    inherited = environment.get("GIT_CONFIG_PARAMETERS", "")
    quoted = ["'" + setting.replace("'", "'\\''") + "'" for setting in settings]
    return environment | {"GIT_CONFIG_PARAMETERS": " ".join([inherited, *quoted]).strip()}
