FROM example/debian:12
COPY entrypoint.sh init.sql /
CMD ["sh", "-e", "/entrypoint.sh"]
