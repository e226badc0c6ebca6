FROM example/debian:12
RUN echo "loopback_users = none" >/etc/rabbitmq/rabbitmq.conf
USER rabbitmq
ENV RABBITMQ_LOGS=-
CMD ["/usr/lib/rabbitmq/bin/rabbitmq-server"]
