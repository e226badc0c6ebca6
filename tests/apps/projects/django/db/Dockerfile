FROM example/debian:12
ENV PATH=/usr/lib/postgresql/15/bin:$PATH PGDATA=/var/lib/postgresql/data
COPY entrypoint.sh /
USER postgres
STOPSIGNAL SIGINT
CMD ["sh", "-e", "/entrypoint.sh"]
