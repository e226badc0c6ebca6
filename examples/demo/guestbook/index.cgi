#!/bin/sh
# Appends the body of a POST request to the guestbook, and responds to every request with all entries.
if [ "$REQUEST_METHOD" = POST ]; then
    printf '%s\n' "$(busybox head -c "${CONTENT_LENGTH:-0}")" >>/data/entries
fi
printf 'Content-Type: text/plain; charset=utf-8\r\n\r\n'
echo "Guestbook, served by $(hostname)"
if [ -e /data/entries ]; then busybox sed 's/^/- /' /data/entries; fi
