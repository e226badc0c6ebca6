write_site one
printf '%s\n' 'FROM scratch' 'COPY code /' >site/Base
shoal build -q --platform linux/arm64 -f site/Base -t "$BASE" site
shoal push "$BASE"
shoal rmi "$BASE"
shoal pull --platform linux/arm64 "$BASE"

publish_base 1
shoal build -q -t site site
result shoal image inspect -f '{{.Architecture}}' site
