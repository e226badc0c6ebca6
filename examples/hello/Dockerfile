# A web page that shows which task served the request. Run `base-image` to create the base image.
FROM hello-base
COPY app/serve /bin/serve
COPY app/index.cgi /www/cgi-bin/index.cgi
RUN echo ok > /www/health
ARG VERSION=1.0
ENV HELLO_VERSION=$VERSION
USER web
EXPOSE 8080
HEALTHCHECK --interval=5s --timeout=2s --retries=3 CMD ["wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/health"]
CMD ["/bin/serve"]
