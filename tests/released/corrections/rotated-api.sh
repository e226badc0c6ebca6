shoal cluster api enable
shoal swarm ca --rotate --quiet
shoal user create ben --role view
shoal context import ben ben.dockercontext

connect() { shoal --context ben service ls >/dev/null && echo connected || echo rejected; }
result connect
