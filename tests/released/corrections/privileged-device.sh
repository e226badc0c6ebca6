services "hub: {$IDLE, privileged: true, devices: ['/dev/zero:/dev/zigbee']}"
shoal up --wait
result shoal exec hub sh -c 'test -c /dev/zigbee && echo mapped || echo missing'
