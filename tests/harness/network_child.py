"""Opens and closes sandboxes until it is killed: python -m tests.harness.network_child ROOT STATE SEED."""

import asyncio
import random
import sys
from contextlib import suppress
from pathlib import Path

from common.errors import ShoalError
from common.ids import random_hex_id
from common.model import NetworkSpec
from common.settings import DaemonSettings
from tests.harness.networks import FakeControlPlane, tcp
from worker.host.events import EventBus
from worker.network.assembly.networks import LocalNetworkManager
from worker.network.base import NetworkAttachmentRequest, NetworkSandboxSpec


async def main(root: str, state: str, seed: str) -> None:
    rng = random.Random(int(seed))
    networks = LocalNetworkManager(DaemonSettings(root=Path(root), state=Path(state)), EventBus(), FakeControlPlane())
    await networks.start_up()
    await networks.recover([])
    print("ready", flush=True)  # noqa: T201
    await asyncio.gather(*(_churn(networks, random.Random(rng.random()), number) for number in range(3)))


async def _churn(networks: LocalNetworkManager, rng: random.Random, number: int) -> None:
    """Run every mutating network operation in an endless loop, with random variations."""
    name = f"net{number}"
    while True:
        with suppress(ShoalError):
            await networks.create(NetworkSpec(name=name, enable_ipv6=rng.random() < 0.5))
        spec = NetworkSandboxSpec(
            container_id=random_hex_id(),
            name=f"c{number}",
            hostname="h",
            attachments=(NetworkAttachmentRequest(network=rng.choice(("bridge", name))),),
            ports=(tcp(80, 8000 + number),),
        )
        await networks.open_sandbox(spec)
        with suppress(ShoalError):
            await networks.connect(spec.container_id, NetworkAttachmentRequest(network=name))
            await networks.disconnect(spec.container_id, name)
        if rng.random() < 0.8:
            await networks.close_sandbox(spec.container_id)
            with suppress(ShoalError):
                await networks.remove(name)
        else:
            await networks.close_sandbox(spec.container_id)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
