"""Real PostgreSQL and Redis servers on loopback. Both require `PASSWORD`."""

import itertools
import os
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import tempfile
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
lazy import pwd

import pytest
lazy import psycopg
lazy import redis

from tests.support.servers.processes import Server, free_port, program, wait_until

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


class PgBouncer:
    """PgBouncer in transaction mode, whose clients share `sessions` sessions of a new database."""

    def __init__(self, postgres, sessions, **options):
        # conda-forge has no PgBouncer. .ci/run installs Debian's, and .ci/servers reports it if that was not possible.
        path = shutil.which("pgbouncer") or shutil.which("/usr/sbin/pgbouncer")
        if path is None:
            pytest.skip("pgbouncer is not installed")
        self.port = free_port()
        postgres.execute(f"CREATE DATABASE pooled_{self.port}")
        settings, users = postgres.folder / f"pgbouncer-{self.port}.ini", postgres.folder / "users"
        users.write_text(f'"lab" "{PASSWORD}"\n')
        settings.write_text(
            f"[databases]\nlab = host=127.0.0.1 port={postgres.port} dbname=pooled_{self.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"auth_type = scram-sha-256\nauth_file = {users}\ndefault_pool_size = {sessions}\n"
            + "".join(f"{name} = {value}\n" for name, value in {"pool_mode": "transaction", **options}.items())
        )
        self.server = Server([path, settings], postgres.folder / "pgbouncer.log", **postgres.server.options)
        self.url = f"postgresql://lab:{PASSWORD}@127.0.0.1:{self.port}/lab"

    def __enter__(self):
        self.server.start()
        try:
            wait_until(lambda: self.server.check() or "process up" in self.server.log.read_text(), "PgBouncer")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        self.server.kill()
        self.server.log.unlink()


class Forwarder(socketserver.ThreadingTCPServer):
    """Forwards each new connection to the loopback port `target`, like a name that follows a primary."""

    daemon_threads = True

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), None)
        self.target, self.port = target, self.server_address[1]

    def finish_request(self, client, address):
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as server:
            while data := (sender := select.select([client, server], [], [])[0][0]).recv(65536):
                (server if sender is client else client).sendall(data)

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *error):
        self.shutdown()
        self.server_close()


class Redis:
    """A Redis server. Unless `durable`, it loses its data when it is restarted."""

    def __init__(self, folder, durable=False):
        self.port = free_port()
        command = [program("redis-server"), "--bind", "127.0.0.1", "--port", self.port, "--requirepass", PASSWORD]
        command += ["--masterauth", PASSWORD, "--repl-diskless-sync-delay", 0]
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


class SentinelGroup:
    """A Redis primary with replicas, and Sentinels that monitor it. The Sentinels have a password of their own."""

    SERVICE = "Lab-Primary"
    SENTINEL_PASSWORD = "battery-staple-8"

    def __init__(self, folder, replicas, sentinels):
        self._folder, self._stack = Path(folder), ExitStack()
        self.servers = [Redis(self._new_folder(f"redis-{number}")) for number in range(replicas + 1)]
        self.sentinel_ports = [free_port() for _ in range(sentinels)]
        self.sentinels = [self._sentinel(port) for port in self.sentinel_ports]
        self.url = f"redis://:{PASSWORD}@{self.SERVICE}/0"
        self.sentinel_urls = [f"redis://:{self.SENTINEL_PASSWORD}@127.0.0.1:{port}" for port in self.sentinel_ports]

    def _new_folder(self, name):
        (self._folder / name).mkdir()
        return self._folder / name

    def _sentinel(self, port):
        folder, quorum = self._new_folder(f"sentinel-{port}"), len(self.sentinel_ports) // 2 + 1
        (folder / "sentinel.conf").write_text(
            f"bind 127.0.0.1\nport {port}\ndir {folder}\nrequirepass {self.SENTINEL_PASSWORD}\n"
            f"sentinel announce-ip 127.0.0.1\n"
            f"sentinel monitor {self.SERVICE} 127.0.0.1 {self.servers[0].port} {quorum}\n"
            f"sentinel auth-pass {self.SERVICE} {PASSWORD}\n"
            f"sentinel down-after-milliseconds {self.SERVICE} 1000\n"
            f"sentinel failover-timeout {self.SERVICE} 5000\n"
        )
        return Server([program("redis-sentinel"), folder / "sentinel.conf"], folder / "log")

    def ask(self, *command, sentinel=0):
        """Send a SENTINEL command. Return None if the Sentinel does not answer yet, or cannot do it yet."""
        self.sentinels[sentinel].check()
        with suppress(redis.RedisError), redis.Redis.from_url(self.sentinel_urls[sentinel]) as client:
            return client.execute_command(*command)
        return None

    def primary(self):
        _, port = self.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.SERVICE)
        return next(server for server in self.servers if server.port == int(port))

    def start_failover(self):
        """Replace a primary that is working, as an operator does before maintenance."""
        wait_until(lambda: self.ask("SENTINEL", "FAILOVER", self.SERVICE), "the start of a failover")

    def _is_ready(self, sentinel):
        state = self.ask("SENTINEL MASTER", self.SERVICE, sentinel=sentinel)
        expected = len(self.servers) - 1, len(self.sentinels) - 1
        return state is not None and (int(state["num-slaves"]), int(state["num-other-sentinels"])) == expected

    def __enter__(self):
        with ExitStack() as stack:
            primary, *replicas = [stack.enter_context(server) for server in self.servers]
            for replica in replicas:
                with redis.Redis.from_url(replica.url()) as client:
                    client.replicaof("127.0.0.1", primary.port)
            with redis.Redis.from_url(primary.url()) as client:
                wait_until(lambda: client.set("ready", 1) and client.wait(len(replicas), 100) == len(replicas))
            for sentinel in self.sentinels:
                stack.callback(sentinel.start().kill)
            wait_until(lambda: all(map(self._is_ready, range(len(self.sentinels)))), "the Sentinels")
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *error):
        self._stack.close()
