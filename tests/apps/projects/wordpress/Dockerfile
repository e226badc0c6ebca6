FROM example/debian:12
COPY site.conf /etc/apache2/sites-available/000-default.conf
COPY wp-config.php release /usr/share/wordpress/
STOPSIGNAL SIGWINCH
CMD ["sh", "-c", ". /etc/apache2/envvars && rm -f $APACHE_PID_FILE && exec apache2 -DFOREGROUND"]
