publish_base 1
write_site one
services "db: {build: site, init: true, volumes: ['data:/data']}"
echo 'volumes: {data: }' >>compose.yaml
shoal up -d --wait

publish_base 2
shoal build -q --pull -t other site
write_site two
shoal up -d --wait
result shoal exec db cat /version
