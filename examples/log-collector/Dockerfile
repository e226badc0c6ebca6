# Installation is skipped if the base image already has syslog-ng.
FROM debian:13-slim
ARG PACKAGES="ca-certificates syslog-ng-core syslog-ng-mod-http"
RUN command -v syslog-ng || { apt-get update && apt-get install -y --no-install-recommends $PACKAGES; }
COPY syslog-ng.conf /etc/syslog-ng/
CMD ["/usr/sbin/syslog-ng", "--foreground", "--stderr", "--no-caps"]
