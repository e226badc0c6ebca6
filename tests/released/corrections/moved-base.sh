publish_base 1
write_site one
services 'web: {build: site, init: true}'
shoal up -d --wait

publish_base 2
write_site two
shoal up -d --wait
result shoal exec web cat /version
