FROM example/debian:12
WORKDIR /app
RUN install --directory --owner www-data /uploads
COPY fpm.conf index.php release ./
STOPSIGNAL SIGQUIT
# The delay stands for an entrypoint that fills caches.
CMD ["sh", "-ec", "php-fpm8.2 -t -y /app/fpm.conf; sleep 3; exec php-fpm8.2 -F -y /app/fpm.conf"]
