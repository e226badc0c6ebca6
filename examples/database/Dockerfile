# The image for the etcd members in compose.yaml. Installation is skipped if the base image already has etcd.
FROM debian:13-slim
RUN command -v etcd etcdctl || { apt-get update && apt-get install -y --no-install-recommends etcd-server etcd-client; }
COPY start healthy /usr/local/bin/
ENV ETCD_DATA_DIR=/var/lib/etcd/data
# This name resolves to healthy members only, so the scripts query those and never a member that is still starting.
ENV ETCDCTL_ENDPOINTS=http://db:2379
CMD ["start"]
