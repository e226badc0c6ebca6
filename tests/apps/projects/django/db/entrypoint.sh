if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --auth trust
    echo "host all all all trust" >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*' -c jit=off
