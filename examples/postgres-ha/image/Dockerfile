# The image for all services except etcd. Installation is skipped if the base image already has Patroni.
FROM debian:13-slim
ARG PACKAGES="curl haproxy patroni pgbackrest postgresql-17 python3-etcd"
RUN command -v patroni || { apt-get update && apt-get install -y --no-install-recommends $PACKAGES; }
# Debian's package creates a database, which would be copied into every new volume.
RUN rm -rf /var/lib/postgresql/17
COPY --chmod=755 bin /usr/local/bin/
COPY --chmod=644 haproxy.cfg patroni.yaml pgbackrest.conf pgbackrest-repository.conf /etc/
ENV PATH=/usr/lib/postgresql/17/bin:/usr/local/bin:/usr/sbin:/usr/bin \
    LANG=C.UTF-8 \
    PGDATA=/var/lib/postgresql/data \
    PGBACKREST_STANZA=main \
    PATRONICTL_CONFIG_FILE=/etc/patroni.yaml
USER postgres
