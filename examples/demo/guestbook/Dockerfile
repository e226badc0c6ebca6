# A guestbook that stores its entries in /data. examples/hello/base-image creates the base image.
FROM hello-base
COPY index.cgi /www/cgi-bin/index.cgi
RUN busybox mkdir /data && busybox chown web:web /data
USER web
EXPOSE 8080
CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]
