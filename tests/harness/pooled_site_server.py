"""Serves a visit counter from `redis` or `postgres`. It runs in a container, on the distribution's Python.

Like most applications, it keeps its database connections in a pool and sets no timeouts. It has one thread, so a dead connection
blocks the whole site.
"""

import sys
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer


def open_redis_counter() -> Callable[[], int]:
    import redis

    pool = redis.Redis("db")
    return lambda: pool.incr("visits")


def open_postgres_counter() -> Callable[[], int]:
    from psycopg2.pool import SimpleConnectionPool

    pool = SimpleConnectionPool(0, 1, host="db", user="postgres")
    pool.minconn = 1  # keeps the connection, without requiring one at startup

    def count_visit() -> int:
        connection = pool.getconn()
        try:
            with connection, connection.cursor() as cursor:
                cursor.execute("CREATE TABLE IF NOT EXISTS visits (); INSERT INTO visits DEFAULT VALUES")
                cursor.execute("SELECT count(*) FROM visits")
                return cursor.fetchone()[0]
        finally:
            pool.putconn(connection)

    return count_visit


def serve(count_visit: Callable[[], int]) -> None:
    class Page(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            visits = count_visit()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"%d" % visits)

    HTTPServer(("", 8000), Page).serve_forever()


if __name__ == "__main__":
    open_counter = {"redis": open_redis_counter, "postgres": open_postgres_counter}[sys.argv[1]]
    serve(open_counter())
