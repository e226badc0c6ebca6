# A member of the database in compose.yaml. A base image that has etcd is taken as it is.
FROM debian:13-slim
RUN command -v etcd etcdctl || { apt-get update && apt-get install -y --no-install-recommends etcd-server etcd-client; }
COPY start healthy /usr/local/bin/
ENV ETCD_DATA_DIR=/var/lib/etcd/data
# Leads to members that are healthy. The scripts ask them, and never the member itself.
ENV ETCDCTL_ENDPOINTS=http://db:2379
CMD ["start"]
