services "vpn: {$IDLE}" "app: {$IDLE, entrypoint: [sleep, '600'], init: true, network_mode: 'service:vpn'}"
allow_failure 'development node' shoal up --wait
result state_of app
