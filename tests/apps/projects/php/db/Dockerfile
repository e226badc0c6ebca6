FROM example/debian:12
USER redis
WORKDIR /var/lib/redis
CMD ["redis-server", "--protected-mode", "no", "--appendonly", "yes"]
