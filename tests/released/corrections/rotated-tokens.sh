# A token's other part is the digest of the root certificate, which is public.
secret_of() { shoal swarm join-token --quiet "$1" | cut -d- -f4; }

worker=$(secret_of worker)
manager=$(secret_of manager)
shoal swarm ca --rotate --quiet

# fate_of ROLE SECRET
fate_of() { [ "$(secret_of "$1")" = "$2" ] && echo kept || echo replaced; }
result echo "$(fate_of worker "$worker")" "$(fate_of manager "$manager")"
