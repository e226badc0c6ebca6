"""Plans the setup's `--dev` and `--no-dev`. The choice is stored as a daemon setting, so later runs and upgrades keep it."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from common.errors import InvalidArgument
from common.volume_pool import AUTO, OFF
from shoal.install.config_file import store_setting
from shoal.install.steps import SetupStep
from shoal.settings import find_config_file


def plan_dev_setting(requested: bool | None, *, is_set: bool) -> Iterator[SetupStep]:
    """Yield the step that stores the flag. `requested` is None if neither flag is given."""
    if requested in (None, is_set):
        return
    config_file = find_config_file()
    value = "true" if requested else "false"
    if requested:
        effect = "to make this a development node, and close any ports that Shoal has opened in the firewall"
    else:
        effect = "to make this a regular node, with Shoal's ports open if it manages the firewall"
    yield SetupStep(f"set dev = {value} in {config_file}, {effect}", partial(store_setting, config_file, "dev", value))


def choose_development_pool(requested: str) -> str:
    """Return the value of --volume-pool for a development node. Raises InvalidArgument if a pool is requested."""
    if requested not in (AUTO, OFF):
        raise InvalidArgument("a development node creates no volume pool: omit --volume-pool, or pass --no-dev")
    return OFF
