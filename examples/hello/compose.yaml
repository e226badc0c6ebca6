# A web service with HTTPS. Run `base-image` and `shoal load -i hello-base.tar` once; `shoal up` then prints the URL.
# On a server, replace hello.localhost with your domain. Shoal obtains the certificate automatically.
services:
  web:
    build: .
    deploy: {replicas: 2}
    x-shoal: {web: hello.localhost}
