"""Real PostgreSQL and Redis servers on loopback. Both require `PASSWORD`."""

import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.servers.processes import Server, free_port, program, wait_until

PASSWORD = "correct-horse-7"


class Postgres:
    """A PostgreSQL server. It refuses to run as root, so under root it runs as `nobody`."""

    def __init__(self):
        initdb, postgres = program("initdb"), program("postgres")
        # Not pytest's folder, which other users cannot enter.
        self.folder = Path(tempfile.mkdtemp(prefix="k8slab-postgres-"))
        self.port = free_port()
        self._numbers = itertools.count()
        (self.folder / "password").write_text(PASSWORD)
        options = {"cwd": self.folder}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            for path in (self.folder, self.folder / "password"):
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
        create = [initdb, "-D", "data", "-U", "lab", "--pwfile=password", "--auth=scram-sha-256", "--no-sync"]
        subprocess.run([*create, "--encoding=UTF8", "--locale=C"], check=True, stdout=subprocess.DEVNULL, **options)
        command = [postgres, "-D", "data", "-h", "127.0.0.1", "-p", self.port, "-k", ""]
        self.server = Server(command, self.folder / "log", **options)

    def url(self, password=PASSWORD):
        return f"postgresql://lab:{password}@127.0.0.1:{self.port}/postgres"

    def execute(self, statement, url=None):
        """Run one statement, and return its rows, if any."""
        import psycopg

        with psycopg.connect(url or self.url(), autocommit=True, connect_timeout=30) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def new_database(self):
        """Return a URL that sees no tables. A schema is much faster to create and remove than a database."""
        name = f"test_{next(self._numbers)}"
        self.execute(f"CREATE SCHEMA {name}")
        return f"{self.url()}?options=-csearch_path%3D{name}"

    def start(self):
        self.server.start()
        wait_until(self._accepts_connections, "PostgreSQL")

    def crash(self):
        """Stop without a checkpoint, so that the next start recovers from the write-ahead log."""
        if self.server.process is not None:
            self.server.process.send_signal(signal.SIGQUIT)
            self.server.process.wait()
            self.server.process = None

    def _accepts_connections(self):
        import psycopg

        self.server.check()
        try:
            return self.execute("SELECT 1")
        except psycopg.OperationalError:
            return False

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        self.crash()
        shutil.rmtree(self.folder)


class Redis:
    """A Redis server. Unless `durable`, it loses its data when it is restarted."""

    def __init__(self, folder, durable=False):
        self.port = free_port()
        command = [program("redis-server"), "--bind", "127.0.0.1", "--port", self.port, "--requirepass", PASSWORD]
        persistence = ["--appendonly", "yes", "--appendfsync", "always"] if durable else []
        self.server = Server([*command, "--dir", folder, "--save", "", *persistence], Path(folder) / "redis.log")

    def url(self, password=PASSWORD):
        return f"redis://:{password}@127.0.0.1:{self.port}/0"

    def start(self):
        self.server.start()
        wait_until(self._accepts_connections, "Redis", interval=0.02)

    def crash(self):
        self.server.kill()

    def _accepts_connections(self):
        import redis

        self.server.check()
        try:
            with redis.Redis.from_url(self.url()) as client:
                return client.ping()
        except redis.ConnectionError:
            return False

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.crash()
            raise
        return self

    def __exit__(self, *error):
        self.crash()
