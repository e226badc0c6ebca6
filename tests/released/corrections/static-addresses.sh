services "db: {$IDLE, networks: {default: {ipv4_address: 10.99.0.2}}}" \
    "web: {$IDLE, networks: {default: {ipv4_address: 10.99.0.3}}}"
echo 'networks: {default: {ipam: {config: [{subnet: 10.99.0.0/24}]}}}' >>compose.yaml
allow_failure 'already in use' shoal up --wait --wait-timeout 45
result state_of db
