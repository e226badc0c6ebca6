python -c "
from pathlib import Path
from shoal.install import docker_shim
docker_shim.SHIM_FILE = Path('docker').absolute()
docker_shim.install_shim()"
sed -i 's|/bin/docker|/bin/missing-docker|g' docker # as on a host without Docker's client

if ./docker compose version; then result echo works; else result echo refuses; fi
