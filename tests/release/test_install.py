#!/usr/bin/env python3
"""Installs the files of `make dist` as a new user would.

    DIST=DIRECTORY tests/release/test_install.py [Images|Machines|Kubernetes]...

Needs root. With ENGINE=docker, Images needs only Docker; the release workflow runs it so.
"""

import base64
import json
import os
import platform
import re
import shutil
import socket
import subprocess
import tarfile
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

from test_publish import BIN, ROOT, VERSION, run, start_registry

CACHE = BIN.parent
DIST = Path(os.environ["DIST"]).resolve()
ARCHITECTURE = platform.machine()
ARCHIVE = f"carillon-{VERSION}-linux-{ARCHITECTURE}"
ENGINE = os.environ.get("ENGINE", "podman")
BED = ROOT / "tests/kubernetes/cluster"
WAIT_SECONDS_MAX = 600
# Podman then needs no systemd, and changes no firewall. Root may lack the right to raise its limits.
PODMAN_SETTINGS = """
[containers]
netns = "slirp4netns"
log_driver = "k8s-file"
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "runc"
"""


def wait_for(what, find):
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (found := find()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WAIT_SECONDS_MAX} s for {what}")
        time.sleep(0.2)
    return found


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def call(port, method, user, **request):
    url = f"http://127.0.0.1:{port}/carillon.v1.Chat/{method}"
    headers = {"content-type": "application/json", "carillon-user": user}
    with urllib.request.urlopen(urllib.request.Request(url, json.dumps(request).encode(), headers), timeout=30) as answer:
        return json.load(answer)


def debian():
    """Returns a directory with a minimal Debian that has systemd, an SSH server, and Python for build-image.sh."""
    packages = "ca-certificates,dbus,openssh-server,openssl,python3,sudo,systemd-sysv"
    base = CACHE / "debian/bookworm"
    marker = base.with_suffix(".packages")
    if not marker.exists() or marker.read_text() != packages:
        shutil.rmtree(base.parent, ignore_errors=True)
        base.parent.mkdir(parents=True)
        # The mounts of an interrupted run end with their namespace.
        run("unshare", "--mount", "debootstrap", "--variant=minbase", f"--include={packages}", base.name, base)
        marker.write_text(packages)
    return base


class Installation(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.work = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.work)
        run("sha256sum", "--check", f"SHA256SUMS-{ARCHITECTURE}", cwd=DIST)
        (cls.work / "containers.conf").write_text(PODMAN_SETTINGS)
        os.environ["CONTAINERS_CONF"] = str(cls.work / "containers.conf")
        storage = ["--root", cls.work / "storage", "--runroot", cls.work / "run"]
        cls.command = [ENGINE, *(storage if ENGINE == "podman" else [])]
        # Podman leaves its storage mounted after some commands.
        cls.addClassCleanup(subprocess.run, ["umount", cls.work / "storage/overlay"], capture_output=True)

    @classmethod
    def engine(cls, *arguments, **options):
        return run(*cls.command, *arguments, **options)

    @classmethod
    def load(cls, archive):
        return cls.engine("load", "--input", archive).split()[-1]

    def start(self, *arguments):
        container = self.engine("run", "--detach", *arguments)
        self.addCleanup(self.engine, "rm", "--force", "--volumes", container)
        self.addCleanup(subprocess.run, [*self.command, "kill", container], capture_output=True)
        return container

    def inspect(self, container, field):
        return self.engine("inspect", "--format", "{{.%s}}" % field, container)

    def wait_for_demo(self, container, starts=1):
        """Returns the output of `carillon dev` when it is complete."""

        def output():
            text = run("sh", "-c", '"$@" 2>&1', "-", *self.command, "logs", container)
            self.assertEqual(self.inspect(container, "State.Running"), "true", text)
            return text.count("Ctrl-C stops the cluster") == starts and text

        return wait_for("the demo", output)


class Images(Installation):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.node, cls.operator = (
            cls.load(DIST / f"carillon-{image}-{VERSION}-{ARCHITECTURE}.tar") for image in ("node", "operator")
        )

    def test_programs_start_and_have_the_version_of_the_release(self):
        for command in ([self.operator], [self.node], ["--entrypoint=carillon-node", self.node]):
            self.assertIn(VERSION, self.engine("run", "--rm", "--read-only", *command, "--version"))

    def test_images_have_the_licences_of_their_programs_and_libraries(self):
        for image in (self.node, self.operator):
            container = self.engine("create", image)
            self.addCleanup(self.engine, "rm", container)
            self.engine("export", "--output", self.work / "files.tar", container)
            with tarfile.open(self.work / "files.tar") as archive:
                names = archive.getnames()
            for file in ("carillon/LICENSE", "carillon/THIRD-PARTY-LICENSES.txt", "libc6/copyright"):
                self.assertIn(f"usr/share/doc/{file}", names)
            if image == self.node:
                self.assertIn("usr/share/doc/libstdc++6/copyright", names)

    def test_demo_runs_as_any_user(self):
        self.wait_for_demo(self.start("--user=10001:0", self.node, "dev", "--nodes=1"))

    def test_demo_answers_at_published_ports_and_keeps_its_messages_after_a_stop(self):
        web, console = free_port(), free_port()
        container = self.start(f"-p=127.0.0.1:{web}:7801", f"-p=127.0.0.1:{console}:7701", self.node, "dev", "--demo")
        output = self.wait_for_demo(container)
        self.assertIn("http://127.0.0.1:7801/", output)
        self.assertNotIn("kill -9", output, "that process ID means another process outside of the container")
        for port in (web, console):
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=30) as page:
                self.assertIn(b"<html", page.read())
        call(web, "SendMessage", "alice", conversation_id="@bob", client_message_id="1", content={"text": "Ahoy"})

        self.engine("stop", "--time=60", container)
        self.assertEqual(self.inspect(container, "State.ExitCode"), "0")
        self.engine("start", container)
        self.wait_for_demo(container, starts=2)
        self.assertIn("Ahoy", self.engine("exec", container, "carillon", "history", "--as=bob", "--with=alice"))

    def test_demo_stays_on_loopback_in_the_network_of_the_machine(self):
        container = self.start("--network=host", self.node, "dev", "--nodes=1", "--port-base=27400")
        self.assertIn("listen only on 127.0.0.1", self.wait_for_demo(container))
        for port in range(27401, 27802, 100):
            socket.create_connection(("127.0.0.1", port)).close()
            # A server that listens on all addresses also answers at this one.
            self.assertRaises(ConnectionRefusedError, socket.create_connection, ("127.0.0.2", port))


class Machines(Installation):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        run("tar", "-C", debian(), "--exclude=./var/cache/apt/archives/*.deb", "-cf", cls.work / "debian.tar", ".")
        cls.engine("import", cls.work / "debian.tar", "localhost/debian")

    def boot(self, *options):
        """Starts a machine. Without SYS_ADMIN, systemd would skip the sandbox of a service."""
        machine = self.start(
            "--network=none", "--systemd=always", "--cap-add=SYS_ADMIN,AUDIT_WRITE", *options, "localhost/debian", "/sbin/init"
        )
        is_active = [*self.command, "exec", machine, "systemctl", "is-active", "ssh"]
        wait_for("the SSH server", lambda: subprocess.run(is_active, capture_output=True).returncode == 0)
        return machine

    def shell(self, machine, script):
        command = ("timeout", str(WAIT_SECONDS_MAX), "bash", "-euxo", "pipefail", "-c", script)
        return self.engine("exec", "--workdir=/root", machine, *command)

    def ip(self, machine, *commands):
        namespace = f"--net=/proc/{self.inspect(machine, 'State.Pid')}/ns/net"
        run("nsenter", namespace, "ip", "-batch", "-", text="\n".join(commands) + "\n")

    def test_commands_of_the_guide_create_a_cluster_on_three_machines(self):
        (package,) = DIST.glob(f"carillon_*_{run('dpkg', '--print-architecture')}.deb")
        laptop = self.boot(f"--volume={package}:/root/{package.name}:ro")
        self.ip(laptop, "link add lan up type bridge", "address add 10.0.0.9/24 dev lan")
        key = self.shell(laptop, """ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
            echo 'StrictHostKeyChecking accept-new' >.ssh/config
            cat .ssh/id_ed25519.pub""")
        machines = [self.boot() for _ in range(3)]
        for n, machine in enumerate(machines, 1):
            pid = self.inspect(machine, "State.Pid")
            self.ip(laptop, f"link add n{n} up master lan type veth peer name eth0 netns {pid}")
            self.ip(machine, f"address add 10.0.0.{n}/24 dev eth0", "link set eth0 up")
            self.shell(machine, f"echo '{key}' >.ssh/authorized_keys")

        guide = (ROOT / "docs/operate/create-cluster.md").read_text()
        output = self.shell(laptop, "".join(re.findall(r"(?s)```bash\n(.*?)```", guide)))
        self.assertRegex(output, r"(?s)Hello from three machines.*Hello from two machines")

        # The service survives a crash. A new installation neither stops nor starts it, and its data survives the removal.
        ready = "until carillon-node probe ready; do sleep 0.2; done"
        self.shell(machines[1], f"""
            pid() {{ systemctl show --property MainPID --value carillon-node; }}
            test -e /usr/share/doc/carillon/docs/operate/runbooks/CarillonNodeDown.md
            test "$(stat --format %U /proc/$(pid))" = carillon
            kill -KILL $(pid)
            {ready}
            running=$(pid)
            apt-get install --yes --reinstall ./carillon.deb
            test $(pid) = $running
            test $(systemctl show --property NeedDaemonReload --value carillon-node) = no
            systemctl stop carillon-node
            apt-get install --yes --reinstall ./carillon.deb
            test $(pid) = 0
            systemctl start carillon-node
            {ready}
            apt-get remove --yes carillon
            test $(pid) = 0
            test -n "$(ls /var/lib/carillon)"
        """)

    def test_image_that_is_built_in_a_container_runs_the_demo(self):
        run("tar", "-xf", DIST / f"{ARCHIVE}.tar.gz", cwd=self.work)
        self.engine(
            "run", "--rm", "--network=none", f"--volume={ROOT}:/source:ro", f"--volume={self.work / ARCHIVE}:/programs",
            "--env=CARILLON_IMAGE_BIN_DIR=/programs", "localhost/debian",
            "/source/scripts/release/build-image.sh", "node", "carillon.test/node:debian", "/programs/node.tar",
        )  # fmt: skip
        self.wait_for_demo(self.start(self.load(self.work / ARCHIVE / "node.tar"), "dev", "--demo"))


class Kubernetes(Installation):
    def serve(self, *command):
        server = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.addCleanup(server.communicate)
        self.addCleanup(server.terminate)
        return server

    def publish(self):
        """Publishes the release, and returns a registry that is on the loopback address of each node, too."""
        port = start_registry(self.work, self.addCleanup)
        run("cosign", "generate-key-pair", cwd=self.work)
        dist = shutil.copytree(DIST, self.work / "dist")
        registry = f"127.0.0.1:{port}/example"
        run("scripts/release/publish.sh", dist, registry, CARILLON_SIGNING_KEY=self.work / "cosign.key")
        # Only for such an address, containerd needs neither TLS nor a setting.
        relay = self.work / "registry.sock"
        self.serve("socat", f"UNIX-LISTEN:{relay},fork", f"TCP:127.0.0.1:{port}")
        for network in Path("/run/netns").glob("ckube-n*"):
            self.serve("nsenter", f"--net={network}", "socat", f"TCP-LISTEN:{port},bind=127.0.0.1,fork", f"UNIX:{relay}")
        return registry

    def test_app_chats_on_a_cluster_from_a_registry(self):
        self.assertEqual(run(BED / "lib/why-no-nodes.sh"), "")
        run(BED / "up")
        self.addCleanup(run, BED / "down", "--keep-logs")
        os.environ["KUBECONFIG"] = str(CACHE / "kubernetes/run/admin.kubeconfig")
        os.environ["PATH"] = f"{CACHE}/kubernetes/bin:{os.environ['PATH']}"
        registry = self.publish()
        run(
            "helm", "install", "carillon", f"oci://{registry}/charts/carillon", "--version", VERSION, "--plain-http",
            "--namespace=carillon-system", "--create-namespace", "--wait",
        )  # fmt: skip

        secret = os.urandom(32)
        (self.work / "secret").write_bytes(secret)
        keys = {"keys": [{"kty": "oct", "k": base64.urlsafe_b64encode(secret).decode().rstrip("=")}]}
        run("kubectl", "create", "secret", "generic", "chat-jwks", f"--from-literal=jwks.json={json.dumps(keys)}")
        run("kubectl", "apply", "--filename=docs/examples/kubernetes/chat.yaml")
        run("kubectl", "wait", "--for=condition=Ready", "imcluster/chat", f"--timeout={WAIT_SECONDS_MAX}s")

        pulls = run("kubectl", "get", "events", "--all-namespaces", "--field-selector=reason=Pulled")
        for image in ("node", "operator"):
            digest = run("crane", "digest", f"{registry}/carillon-{image}:{VERSION}")
            self.assertRegex(pulls, f'Successfully pulled image "{registry}/carillon-{image}[^"]*@{digest}"')

        app = self.work / "app"
        app.mkdir()
        shutil.copy(ROOT / "tests/release/app.mts", app)
        run("npm", "init", "--yes", cwd=app)
        run("npm", "install", *(DIST / f"carillon-{name}-{VERSION}.tgz" for name in ("client", "backend")), cwd=app)
        ca = run("kubectl", "get", "secret", "chat-ca", r"--output=jsonpath={.data.ca\.crt}")
        (app / "ca.pem").write_bytes(base64.b64decode(ca))
        forward = self.serve("kubectl", "port-forward", "service/chat-client", ":web")
        port = re.search(r"127\.0\.0\.1:(\d+)", forward.stdout.readline()).group(1)
        command = ("timeout", str(WAIT_SECONDS_MAX), "node", "app.mts", f"https://localhost:{port}", self.work / "secret")
        self.assertEqual(run(*command, cwd=app, NODE_EXTRA_CA_CERTS="ca.pem"), "Hello, Bob!")


if __name__ == "__main__":
    unittest.main(verbosity=2)
