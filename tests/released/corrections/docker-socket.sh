result shoal run --rm --pull never -v /var/run/docker.sock:/socket nginx stat -c %F /socket
